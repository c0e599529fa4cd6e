//! The agent's status reports. They carry the error of a process that cannot report for itself.

use std::time::Duration;

use fleet_local::{
    config::Node,
    status::{self, Alarms},
};
use fleet_model::status::{ProblemKind, Source};
use fleet_supervisor::{EventKind, ExitStatus, ProcessEvent};
use serde::Deserialize as _;

/// A restarted process has recovered once it has run for this long.
const STABLE_AFTER: Duration = Duration::from_secs(10);

/// Sends status reports until the future is dropped.
pub(super) async fn publish(node: &Node, alarms: &Alarms) {
    let next = || (status::report(node, alarms), node.control_addresses());
    status::publish(&node.trust, Source::Agent, next).await;
}

/// Raises an alarm when the supervisor restarts a process. It restarts only the control process and
/// the ingress.
pub(super) fn record(alarms: &Alarms, event: &ProcessEvent) {
    let (EventKind::Restarting, Some(exit)) = (event.kind, &event.process.exit) else {
        return;
    };
    let (kind, name) = match event.process.id.as_str() {
        "control" => (ProblemKind::ControlFailed, "control"),
        _ => (ProblemKind::IngressFailed, "ingress"),
    };
    let cause = match exit.status() {
        _ if exit.out_of_memory => None,
        // After SIGKILL, the last lines of output are unrelated to the cause.
        ExitStatus::Signal(libc::SIGKILL) => None,
        _ => last_error(&exit.output),
    };
    let cause = cause.map(|cause| format!(": {cause}")).unwrap_or_default();
    let detail = format!("{name} process {exit}{cause}");
    alarms.raise_for(kind, detail, event.restart_in + STABLE_AFTER);
}

/// Returns the last error in a JSON log, or the last line of plain text, such as a panic message.
fn last_error(lines: &[String]) -> Option<String> {
    let is_error = |line: &&String| match line.starts_with('{') {
        true => line.contains(r#""level":"ERROR""#),
        false => !line.is_empty() && !line.starts_with("note: "),
    };
    let line = lines.iter().rfind(is_error)?;
    // The supervisor truncates long lines, so the line as a whole may not be valid JSON.
    let field = |key: &str| {
        let (_, value) = line.split_once(&format!("\"{key}\":"))?;
        let parsed = String::deserialize(&mut serde_json::Deserializer::from_str(value));
        Some(parsed.unwrap_or_else(|_| format!("{}...", value.trim_start_matches('"'))))
    };
    Some(match (field("message"), field("error")) {
        (Some(message), Some(error)) => format!("{message}: {error}"),
        (message, _) => message.unwrap_or_else(|| line.clone()),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_error_is_found_in_the_last_lines() {
        let info = r#"{"level":"INFO","message":"stopping"}"#;
        for (line, expected) in [
            (r#"{"level":"ERROR","message":"a \"b\""}"#, Some("a \"b\"")),
            (
                r#"{"level":"ERROR","message":"a","error":"b"}"#,
                Some("a: b"),
            ),
            (r#"{"level":"ERROR","message":"trunc"#, Some("trunc...")),
            ("index out of bounds", Some("index out of bounds")),
            (info, None),
        ] {
            let lines = [line, "note: run with RUST_BACKTRACE=1", info].map(str::to_owned);
            assert_eq!(last_error(&lines).as_deref(), expected);
        }
    }
}
