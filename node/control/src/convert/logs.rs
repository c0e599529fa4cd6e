//! Log settings.

use fleet_model::{
    Time,
    command::LogChange,
    ids::{EnvironmentKey, ReleaseId},
    logs::{Collector, LogSettings},
    time::Millis,
};
use fleet_proto::stored::{self, log_change::Forwarding};

use super::{DecodeError, Stored, optional};

impl Stored for LogSettings {
    type Wire = stored::LogSettings;

    fn to_stored(&self) -> Self::Wire {
        let deleted = self.deleted_until.iter();
        stored::LogSettings {
            keep_ms: self.keep.0,
            size_bytes: self.size,
            syslog: self.syslog.as_ref().map(Collector::to_stored),
            otlp: self.otlp.as_ref().map(Collector::to_stored),
            deleted_until_ms: deleted.map(|(id, at)| (id.to_stored(), at.0)).collect(),
        }
    }

    fn from_stored(wire: Self::Wire) -> Result<Self, DecodeError> {
        let deleted = wire.deleted_until_ms.into_iter();
        Ok(Self {
            keep: Millis(wire.keep_ms),
            size: wire.size_bytes,
            syslog: optional(wire.syslog)?,
            otlp: optional(wire.otlp)?,
            deleted_until: deleted
                .map(|(id, at)| Ok((ReleaseId::from_stored(id)?, Time(at))))
                .collect::<Result<_, DecodeError>>()?,
        })
    }
}

impl Stored for Collector {
    type Wire = stored::LogCollector;

    fn to_stored(&self) -> Self::Wire {
        stored::LogCollector {
            url: self.url.to_string(),
            ca_pem: self.ca_pem.to_string(),
            sealed_headers: self.sealed_headers.to_vec().into(),
            since_ms: self.since.0,
        }
    }

    fn from_stored(wire: Self::Wire) -> Result<Self, DecodeError> {
        Ok(Self {
            url: wire.url.into(),
            ca_pem: wire.ca_pem.into(),
            sealed_headers: wire.sealed_headers[..].into(),
            since: Time(wire.since_ms),
        })
    }
}

impl Stored for LogChange {
    type Wire = stored::LogChange;

    fn to_stored(&self) -> Self::Wire {
        let forwarding = |collector: &Option<Collector>| Forwarding {
            collector: collector.as_ref().map(Collector::to_stored),
        };
        stored::LogChange {
            app: self.environment.app.to_stored(),
            environment: self.environment.name.to_stored(),
            keep_ms: self.keep.map(|keep| keep.0),
            size_bytes: self.size,
            syslog: self.syslog.as_ref().map(forwarding),
            otlp: self.otlp.as_ref().map(forwarding),
            delete_release: self.delete_release.as_ref().map(ReleaseId::to_stored),
        }
    }

    fn from_stored(wire: Self::Wire) -> Result<Self, DecodeError> {
        let collector = |forwarding: Forwarding| optional(forwarding.collector);
        Ok(Self {
            environment: EnvironmentKey {
                app: Stored::from_stored(wire.app)?,
                name: Stored::from_stored(wire.environment)?,
            },
            keep: wire.keep_ms.map(Millis),
            size: wire.size_bytes,
            syslog: wire.syslog.map(collector).transpose()?,
            otlp: wire.otlp.map(collector).transpose()?,
            delete_release: optional(wire.delete_release)?,
        })
    }
}
