//! Log settings of an environment (docs/reference/logs.md).

use std::{ops::RangeInclusive, sync::Arc};

use fleet_wire::Wire;
use imbl::OrdMap;

use crate::{Time, ids::ReleaseId, time::Millis};

const DAY: u64 = 86_400;

const RETENTION_RANGE: RangeInclusive<Millis> = Millis::seconds(60)..=Millis::seconds(3_650 * DAY);
const SIZE_RANGE: RangeInclusive<u64> = 1 << 20..=64 << 30;

/// Limit on the URL, certificates and headers of a collector together.
const MAX_COLLECTOR_BYTES: usize = 16 * 1024;

/// The maximum number of entries in [`LogSettings::deleted_until`].
pub const MAX_DELETED_RELEASES: usize = 200;

#[derive(Clone, Debug, PartialEq, Eq, Wire)]
pub struct LogSettings {
    /// How long logs are kept.
    #[wire(1)]
    pub keep: Millis,
    /// The maximum size on each node, in bytes after compression.
    #[wire(2)]
    pub size: u64,
    #[wire(3)]
    pub syslog: Option<Collector>,
    #[wire(4)]
    pub otlp: Option<Collector>,
    /// For each release, a time: its lines that are older count as deleted.
    #[wire(5)]
    pub deleted_until: OrdMap<ReleaseId, Time>,
}

/// A server that receives a copy of the logs.
#[derive(Clone, Debug, Default, PartialEq, Eq, Wire)]
pub struct Collector {
    /// Contains no credentials.
    #[wire(1)]
    pub url: Arc<str>,
    /// The CA certificates that verify the collector. If empty, the system's are used.
    #[wire(2)]
    pub ca_pem: Arc<str>,
    /// Encrypted with the cluster key; empty without headers.
    #[wire(3)]
    pub sealed_headers: Arc<[u8]>,
    /// When forwarding was turned on; set when the command is applied. Workers use it as the key
    /// under which they store how far they have forwarded, so unlike other times in the state it is
    /// not shifted when the cluster's clock is corrected.
    #[wire(4)]
    pub since: Time,
}

impl Default for LogSettings {
    fn default() -> Self {
        Self {
            keep: Millis::seconds(7 * DAY),
            size: 1 << 30,
            syslog: None,
            otlp: None,
            deleted_until: OrdMap::new(),
        }
    }
}

impl LogSettings {
    /// Each collector with the name of its protocol.
    pub fn collectors(&self) -> impl Iterator<Item = (&'static str, &Collector)> {
        [("syslog", &self.syslog), ("otlp", &self.otlp)]
            .into_iter()
            .filter_map(|(protocol, collector)| Some((protocol, collector.as_ref()?)))
    }

    /// The first limit that these settings exceed.
    pub(crate) fn violation(&self) -> Option<&'static str> {
        let bytes = |c: &Collector| c.url.len() + c.ca_pem.len() + c.sealed_headers.len();
        if !RETENTION_RANGE.contains(&self.keep) {
            Some("the time to keep logs must be between 1m and 3650d")
        } else if !SIZE_RANGE.contains(&self.size) {
            Some("the size of the logs must be between 1M and 64G")
        } else if self
            .collectors()
            .any(|(_, c)| bytes(c) > MAX_COLLECTOR_BYTES)
        {
            Some("the URL, CA certificates and headers of a collector must not exceed 16 KiB")
        } else if self.deleted_until.len() > MAX_DELETED_RELEASES {
            Some("too many releases have deleted logs")
        } else {
            None
        }
    }
}
