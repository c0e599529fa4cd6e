//! The table of results.

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use fleet_cluster_tests::ledger::Outcome;

use super::checker::{self, Evidence};
use super::pair::Pair;

/// The findings that are printed for one pair.
const SHOWN_FINDINGS: usize = 8;

#[derive(Default)]
pub(super) struct Results {
    lines: Vec<String>,
    failures: Vec<String>,
}

impl Results {
    /// Prints the result of a pair.
    pub(super) fn add(&mut self, pair: Pair, ended: &Result<Evidence>, took: Duration) {
        let (verdict, problems) = match ended {
            Ok(evidence) => judge(evidence),
            Err(error) => (String::new(), vec![format!("{error:#}")]),
        };
        let result = match (problems.is_empty(), pair.refusal()) {
            (false, _) => "FAILED",
            (true, Some(_)) => "refused",
            (true, None) => "ok",
        };
        let form = pair.form.name();
        let (condition, operation) = (pair.condition.name, pair.operation.name);
        let seconds = took.as_secs();
        let line = format!(
            "{form:<8} {condition:<13} {operation:<16} {result:<7} {seconds:>3} s  {verdict}"
        );
        match problems.is_empty() {
            true => eprintln!("{line}"),
            false => {
                let failure = format!("{line}\n    {}", problems.join("\n    "));
                eprintln!("{failure}");
                self.failures.push(failure);
            }
        }
        self.lines.push(line);
    }

    /// Prints the table. Fails if a pair has failed.
    pub(super) fn finish(self) -> Result<()> {
        eprintln!("\n{}\n", self.lines.join("\n"));
        ensure!(self.failures.is_empty(), "{}", self.failures.join("\n"));
        Ok(())
    }
}

/// Returns the counts of the orders, and the findings.
fn judge(evidence: &Evidence) -> (String, Vec<String>) {
    let findings = checker::check(evidence);
    let mut verdict = count_orders(evidence, evidence.began);
    if !findings.is_empty() {
        verdict += &format!("; {} findings", findings.len());
    }
    let shown = findings.iter().take(SHOWN_FINDINGS);
    let problems = shown.map(|finding| format!("{:?}: {}", finding.fault, finding.detail));
    (verdict, problems.collect())
}

fn count_orders(evidence: &Evidence, since: Instant) -> String {
    let entries = evidence.entries.iter();
    let outcomes = Vec::from_iter(entries.filter(|it| it.sent >= since).map(|it| it.outcome));
    let count = |outcome| outcomes.iter().filter(|it| **it == outcome).count();
    format!(
        "{} acknowledged, {} refused, {} unknown",
        count(Outcome::Acknowledged),
        count(Outcome::Refused),
        count(Outcome::Unknown)
    )
}
