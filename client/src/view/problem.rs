use fleet_proto::v1::{ListProblemsResponse, Problem};
use serde::Serialize;

use crate::output::{Time, escape};

pub(super) const STALE_NOTE: &str =
    "\nThe leader has not confirmed this. It may be outdated or incomplete.\n";

#[derive(Debug, Serialize)]
pub(crate) struct ProblemList {
    problems: Vec<Listed>,
    stale: bool,
}

#[derive(Debug, Serialize)]
struct Listed {
    key: String,
    kind: String,
    severity: String,
    app: String,
    environment: String,
    subject: String,
    message: String,
    since: Time,
    remedy: String,
    guide: String,
    muted_until: Time,
}

impl ProblemList {
    pub(crate) fn new(response: ListProblemsResponse) -> Self {
        let problems = response.problems.into_iter().map(|it| Listed {
            key: it.key,
            kind: it.kind,
            severity: it.severity,
            app: it.app,
            environment: it.environment,
            subject: it.subject,
            message: it.message,
            since: Time(it.since),
            remedy: it.remedy,
            guide: it.guide,
            muted_until: Time(it.muted_until),
        });
        Self {
            problems: problems.collect(),
            stale: response.stale,
        }
    }

    pub(crate) fn text(&self, now_ms: u64) -> String {
        let blocks = Vec::from_iter(self.problems.iter().map(|it| {
            let mut head = format!("{} {}", it.severity.to_uppercase(), escape(&it.key));
            if it.severity != "note" {
                head += &format!(", began {}", it.since.ago(now_ms));
            }
            if it.muted_until.0.is_some() {
                head += &format!(", muted until {}", it.muted_until);
            }
            let (message, remedy) = (
                escape(&super::one_line(&it.message)).to_string(),
                escape(&it.remedy),
            );
            format!(
                "{head}\n  {message}\n  Run:  {remedy}\n  Read: {}\n",
                it.guide
            )
        }));
        let text = if blocks.is_empty() {
            "No problems.\n".to_owned()
        } else {
            blocks.join("\n")
        };
        text + if self.stale { STALE_NOTE } else { "" }
    }
}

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
