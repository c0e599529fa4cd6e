//! Changes the log settings of an environment.

use std::sync::Arc;

use fleet_wire::{Wire, with};

use super::{Code, Detail, Rejection, settings};
use crate::{
    State, Time,
    app::logs::{Collector, LogSettings, MAX_DELETED_RELEASES},
    cluster::event,
    ids::{EnvironmentKey, ReleaseId},
    rules::reference,
    time::Millis,
};

/// Settings that are `None` stay as they are.
#[derive(Clone, Debug, PartialEq, Eq, Wire)]
pub struct LogChange {
    #[wire(flatten)]
    pub environment: EnvironmentKey,
    /// How long logs are kept.
    #[wire(3)]
    pub keep: Option<Millis>,
    /// The maximum size on each node, in bytes after compression.
    #[wire(4)]
    pub size: Option<u64>,
    /// `Some(None)` turns forwarding off.
    #[wire(5, with = with::wrapped)]
    pub syslog: Option<Option<Collector>>,
    #[wire(6, with = with::wrapped)]
    pub otlp: Option<Option<Collector>>,
    /// Marks the lines that this release has written so far as deleted.
    #[wire(7)]
    pub delete_release: Option<ReleaseId>,
}

pub(super) fn change(
    state: &mut State,
    change: LogChange,
    actor: &Arc<str>,
) -> Result<Detail, Rejection> {
    let key = &change.environment;
    let mut logs = reference::environment(state, key)?.settings.logs.clone();
    let mut messages = Vec::new();
    if let Some(keep) = change.keep {
        logs.keep = keep;
        messages.push(format!("logs are kept for {}", duration(keep)));
    }
    if let Some(size) = change.size {
        logs.size = size;
        messages.push(format!("logs are limited to {} MiB per node", size >> 20));
    }
    for (protocol, current, new) in [
        ("syslog", &mut logs.syslog, change.syslog),
        ("OTLP", &mut logs.otlp, change.otlp),
    ] {
        let Some(new) = new else { continue };
        // Keep `since`, the time at which forwarding began. Nodes store their forwarding position
        // under it, so lines that are queued for a mistyped URL go to the corrected one.
        let since = current.as_ref().map_or(state.now, |old| old.since);
        *current = new.map(|new| Collector { since, ..new });
        let status = if current.is_some() {
            "configured"
        } else {
            "turned off"
        };
        messages.push(format!("log forwarding to {protocol} {status}"));
    }
    if let Some(release) = change.delete_release {
        messages.push(format!("logs of release {release} deleted"));
        delete(&mut logs, release, state.now);
    }
    if let Some(violation) = logs.violation() {
        return Err(Rejection::new(Code::InvalidValue, violation));
    }
    settings::change(state, key, |settings| settings.logs = logs)?;
    for message in messages {
        settings::record(state, key, event::environment::logs_changed(message), actor);
    }
    Ok(Detail::Done)
}

/// Marks the release's lines before `now` as deleted. If too many releases have such a mark, the
/// oldest mark is dropped.
fn delete(logs: &mut LogSettings, release: ReleaseId, now: Time) {
    let deleted = &mut logs.deleted_until;
    deleted.remove(&release);
    if deleted.len() >= MAX_DELETED_RELEASES
        && let Some((oldest, _)) = deleted.iter().min_by_key(|(_, until)| **until)
    {
        *deleted = deleted.without(oldest);
    }
    deleted.insert(release, now);
}

fn duration(span: Millis) -> String {
    match span.0 / 1_000 {
        seconds if seconds % 86_400 == 0 => format!("{} d", seconds / 86_400),
        seconds if seconds % 3_600 == 0 => format!("{} h", seconds / 3_600),
        _ => span.to_string(),
    }
}
