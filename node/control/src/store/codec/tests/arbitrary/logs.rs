//! Generates commands that change log settings.

use fleet_model::{Command, Time, app::logs::Collector, command::LogChange, time::Millis};
use proptest::{option::of, prelude::*};

use super::{key, release, text};

pub(super) fn command() -> impl Strategy<Value = Command> {
    let limits = (of(0..1_000_000_u64), of(0..1_u64 << 24));
    let collectors = (of(of(collector())), of(of(collector())));
    (key(), limits, collectors, of(release())).prop_map(
        |(environment, (keep, size), (syslog, otlp), delete_release)| {
            Command::Logs(Box::new(LogChange {
                environment,
                keep: keep.map(Millis),
                size,
                syslog,
                otlp,
                delete_release,
            }))
        },
    )
}

fn collector() -> impl Strategy<Value = Collector> {
    (text(), text(), text(), any::<u64>()).prop_map(|(url, ca, headers, since)| Collector {
        url: url.into(),
        ca_pem: ca.into(),
        sealed_headers: headers.as_bytes().into(),
        since: Time(since),
    })
}
