//! The table of results, in which known failures are told from new ones.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use fleet_cluster_tests::ledger::Outcome;

use super::checker::{self, Finding};
use super::pair::{Ended, Pair};
use super::table::{KNOWN_FAILURES, KnownFailure};

/// The findings that are printed for one pair.
const SHOWN_FINDINGS: usize = 8;

/// A known failure can depend on a race, so one or two pairs without it prove no fix.
const PAIRS_THAT_PROVE_A_FIX: usize = 3;

#[derive(Default)]
pub(super) struct Results {
    lines: Vec<String>,
    failures: Vec<String>,
    /// By the name of the case.
    known: BTreeMap<&'static str, Occurrences>,
}

#[derive(Default)]
struct Occurrences {
    provoked: usize,
    seen: usize,
}

impl Results {
    /// Prints the result of a pair.
    pub(super) fn add(&mut self, pair: Pair, ended: &Result<Ended>, took: Duration) {
        let (verdict, problems) = match ended {
            Ok(ended) => self.judge(pair, ended),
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

    /// Returns the counts of the orders and the known failures, and the new findings.
    fn judge(&mut self, pair: Pair, ended: &Ended) -> (String, Vec<String>) {
        let mut findings = checker::check(&ended.evidence);
        let mut verdict = count_orders(ended, ended.evidence.began);
        for known in KNOWN_FAILURES {
            let before = findings.len();
            findings.retain(|it| !known.explains(pair, it));
            let seen = before - findings.len();
            let occurrences = self.known.entry(known.case).or_default();
            occurrences.seen += seen;
            occurrences.provoked +=
                usize::from(ended.had_load && known.is_in(pair, known.provoked_by));
            if seen > 0 {
                verdict += &format!("; {seen} known: {}", known.case);
            }
        }
        if !findings.is_empty() {
            verdict += &format!("; {} findings", findings.len());
        }
        let shown = findings.iter().take(SHOWN_FINDINGS);
        let problems = shown.map(|it| format!("{:?}: {}", it.fault, it.detail));
        (verdict, problems.collect())
    }

    /// Prints the table. Fails if a pair has failed, or a known failure no longer occurs.
    pub(super) fn finish(self) -> Result<()> {
        eprintln!("\n{}\n", self.lines.join("\n"));
        ensure!(self.failures.is_empty(), "{}", self.failures.join("\n"));
        for (case, Occurrences { provoked, seen }) in self.known {
            ensure!(
                seen > 0 || provoked < PAIRS_THAT_PROVE_A_FIX,
                "{case} occurred in none of {provoked} pairs; remove it from KNOWN_FAILURES"
            );
        }
        Ok(())
    }
}

fn count_orders(ended: &Ended, since: Instant) -> String {
    let entries = ended.evidence.entries.iter();
    let outcomes = Vec::from_iter(entries.filter(|it| it.sent >= since).map(|it| it.outcome));
    let count = |outcome| outcomes.iter().filter(|it| **it == outcome).count();
    format!(
        "{} acknowledged, {} refused, {} unknown",
        count(Outcome::Acknowledged),
        count(Outcome::Refused),
        count(Outcome::Unknown)
    )
}

impl KnownFailure {
    fn explains(&self, pair: Pair, finding: &Finding) -> bool {
        finding.fault == self.fault
            && finding.detail.contains(self.symptom)
            && self.is_in(pair, self.rows)
    }

    fn is_in(&self, pair: Pair, rows: &[&str]) -> bool {
        rows.contains(&pair.condition.name)
            || rows.contains(&pair.operation.name) && pair.refusal().is_some() == self.when_refused
    }
}
