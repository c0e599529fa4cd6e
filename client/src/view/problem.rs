use fleet_proto::v1::Problem;
use serde::Serialize;

use crate::output::{Time, escape};

#[derive(Debug, Serialize)]
pub(super) struct ProblemView {
    /// 0 for a problem of the whole cluster.
    node_id: u64,
    kind: String,
    message: String,
    since: Time,
}

impl From<&Problem> for ProblemView {
    fn from(problem: &Problem) -> Self {
        Self {
            node_id: problem.node_id,
            kind: problem.kind.clone(),
            message: problem.message.clone(),
            since: Time(problem.since),
        }
    }
}

/// Returns the `Problems:` section with `details` and then those `messages` that are not among
/// them, or nothing if there are none.
pub(super) fn section<'a>(
    details: impl IntoIterator<Item = &'a ProblemView>,
    messages: &[String],
) -> String {
    let mut others: Vec<_> = messages.iter().collect();
    let mut lines = String::new();
    for problem in details {
        others.retain(|message| **message != problem.message);
        let (message, since) = (escape(&problem.message), problem.since);
        lines += &format!(" - {message} (since {since})\n");
    }
    lines += &super::bullets(&others);
    if !lines.is_empty() {
        lines.insert_str(0, "\nProblems:\n");
    }
    lines
}
