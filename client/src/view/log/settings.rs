//! The output of `fleet env logs`: the age and size limits of an environment's logs, and the
//! collectors (external servers) to which the logs are sent.

use fleet_proto::v1::GetLogSettingsResponse;
use serde::Serialize;

use crate::output::{Block, duration};

#[derive(Debug, Serialize)]
pub(crate) struct LogSettingsView {
    keep_seconds: u64,
    size_bytes: u64,
    syslog: Option<CollectorView>,
    otlp: Option<CollectorView>,
}

#[derive(Debug, Serialize)]
struct CollectorView {
    url: String,
    sent: u64,
    dropped: u64,
    errors: Vec<String>,
}

impl From<GetLogSettingsResponse> for LogSettingsView {
    fn from(settings: GetLogSettingsResponse) -> Self {
        let collector = |protocol: &str| {
            let found = settings
                .collectors
                .iter()
                .find(|c| c.protocol == protocol)?;
            Some(CollectorView {
                url: found.url.clone(),
                sent: found.sent,
                dropped: found.dropped,
                errors: found.errors.clone(),
            })
        };
        Self {
            keep_seconds: settings.keep_seconds,
            size_bytes: settings.size_bytes,
            syslog: collector("syslog"),
            otlp: collector("otlp"),
        }
    }
}

impl LogSettingsView {
    pub(crate) fn text(&self) -> String {
        let sizes = [(1 << 30, "G"), (1 << 20, "M"), (1 << 10, "K")];
        let mut block = Block::default();
        block.row("keep", duration(self.keep_seconds));
        block.row("size per node", with_unit(self.size_bytes, &sizes));
        for (protocol, collector) in [("syslog", &self.syslog), ("otlp", &self.otlp)] {
            let Some(c) = collector else {
                block.row(protocol, "OFF");
                continue;
            };
            block.row(protocol, &c.url);
            block.row("", format!("{} lines sent, {} dropped", c.sent, c.dropped));
            for error in &c.errors {
                block.row("", error);
            }
        }
        block.render()
    }
}

/// Uses the first unit that divides the value.
fn with_unit(value: u64, units: &[(u64, &str)]) -> String {
    let unit = units.iter().find(|(size, _)| value.is_multiple_of(*size));
    let (size, name) = unit.unwrap_or(&(1, ""));
    format!("{}{name}", value / size)
}
