//! Judges what the users of the app have seen, and what it has stored. It does no I/O.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Instant;

use fleet_cluster_tests::ledger::{Entry, Outcome};
use serde::Deserialize;

/// What an environment has stored, as `dump.py` prints it.
#[derive(Clone, Debug, Deserialize)]
pub(super) struct Data {
    pub queued: usize,
    pub rows: Vec<Row>,
    /// The stamp in the receipt of each order.
    pub files: BTreeMap<String, String>,
    /// When each receipt was written, in seconds since 1970.
    pub file_times: BTreeMap<String, f64>,
    /// The job of each row that the timer has written.
    pub tallies: Vec<String>,
}

/// An order with the stamp of each service.
#[derive(Clone, Debug, Deserialize, PartialEq, Eq)]
pub(super) struct Row {
    pub id: String,
    pub web: String,
    pub api: String,
    worker: Option<String>,
}

/// The requests that the manual permits to fail.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Pause {
    None,
    /// Those for which the app finds PostgreSQL or Redis unavailable.
    Stores,
    /// Any request.
    All,
}

/// A time with a pause.
#[derive(Clone, Copy, Debug)]
pub(super) struct Window {
    pub from: Instant,
    pub to: Instant,
    pub pause: Pause,
    /// The time to which a restore in this window has set the data back.
    pub restored_to: Option<Instant>,
}

/// A description of something that must not change, at two times. Each line is one fact.
#[derive(Clone, Debug, Default)]
pub(super) struct Comparison {
    pub before: String,
    pub after: String,
}

/// All that is known at the end of a pair.
pub(super) struct Evidence {
    /// All orders so far, because a pair can lose the data of an earlier one.
    pub entries: Vec<Entry>,
    pub windows: Vec<Window>,
    pub began: Instant,
    /// From then on, only the release with `stamp` may handle orders.
    pub settled: Instant,
    pub stamp: String,
    pub data: Data,
    /// The scheduled time of each job of the timer, in ms since 1970.
    pub timer_runs: BTreeMap<String, u64>,
    pub other_environment: Comparison,
    pub refusal: Comparison,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Fault {
    FailedRequest,
    NoRow,
    SeveralRows,
    UnfinishedJob,
    NoFile,
    /// The order was never placed here, was refused, or should have gone with a restore.
    UnexpectedRow,
    WrongEnvironment,
    WrongRelease,
    TimerRepeated,
    OtherEnvironmentChanged,
    RefusalChangedState,
}

#[derive(Clone, Debug)]
pub(super) struct Finding {
    pub fault: Fault,
    pub detail: String,
}

pub(super) fn check(evidence: &Evidence) -> Vec<Finding> {
    let mut findings = Vec::new();
    let mut report = |fault, detail| findings.push(Finding { fault, detail });
    let mut rows: BTreeMap<&str, Vec<&Row>> = BTreeMap::new();
    for row in &evidence.data.rows {
        rows.entry(&row.id).or_default().push(row);
    }
    for entry in &evidence.entries {
        let rows = rows.remove(&*entry.id).unwrap_or_default();
        for fault in faults_of(evidence, entry, &rows) {
            let time = entry.sent.saturating_duration_since(evidence.began);
            let Entry { id, response, .. } = entry;
            report(fault, format!("{id} at {time:.1?}: {response}; {rows:?}"));
        }
    }
    for strangers in rows.values() {
        report(Fault::UnexpectedRow, format!("{strangers:?}"));
    }
    let mut times = BTreeSet::new();
    for job in &evidence.data.tallies {
        // An unknown job is a run that fleet has not recorded.
        let time = evidence.timer_runs.get(job);
        if !time.is_some_and(|time| times.insert(time)) {
            report(Fault::TimerRepeated, format!("{job} for {time:?}"));
        }
    }
    for (fault, it) in [
        (Fault::OtherEnvironmentChanged, &evidence.other_environment),
        (Fault::RefusalChangedState, &evidence.refusal),
    ] {
        let [before, after] = [&it.before, &it.after].map(|it| BTreeSet::from_iter(it.lines()));
        for line in before.symmetric_difference(&after) {
            let side = if before.contains(line) {
                "before"
            } else {
                "after"
            };
            report(fault, format!("only {side}: {line}"));
        }
    }
    findings
}

fn faults_of(evidence: &Evidence, entry: &Entry, rows: &[&Row]) -> Vec<Fault> {
    let is_acknowledged = entry.outcome == Outcome::Acknowledged;
    let is_paused = evidence.windows.iter().any(|it| it.excuses(entry));
    let restores = || evidence.windows.iter().filter(|it| it.may_discard(entry));
    let must_stay = is_acknowledged && restores().next().is_none();
    let must_be_absent =
        entry.outcome == Outcome::Refused || restores().any(|it| entry.ended < it.from);

    let file = evidence.data.files.get(&entry.id);
    let stamps = rows
        .iter()
        .flat_map(|it| [Some(&it.web), Some(&it.api), it.worker.as_ref()]);
    let stamps = Vec::from_iter(stamps.chain([file]).flatten());
    let environment = evidence.stamp.split(' ').next();
    let is_foreign = stamps.iter().any(|it| it.split(' ').next() != environment);
    let is_outdated = stamps.iter().any(|it| **it != evidence.stamp);
    let has_failed = entry.sent >= evidence.began && !is_acknowledged && !is_paused;
    let is_unfinished = rows.iter().any(|it| it.worker.is_none());
    [
        (Fault::FailedRequest, has_failed),
        (Fault::NoRow, must_stay && rows.is_empty()),
        (Fault::SeveralRows, rows.len() > 1),
        (Fault::UnfinishedJob, must_stay && is_unfinished),
        (Fault::NoFile, must_stay && file.is_none()),
        (Fault::UnexpectedRow, must_be_absent && !rows.is_empty()),
        (Fault::WrongEnvironment, is_foreign),
        (
            Fault::WrongRelease,
            entry.sent > evidence.settled && is_outdated,
        ),
    ]
    .into_iter()
    .filter_map(|(fault, applies)| applies.then_some(fault))
    .collect()
}

impl Window {
    fn excuses(&self, entry: &Entry) -> bool {
        let is_permitted = match self.pause {
            Pause::None => false,
            Pause::Stores => entry.response.starts_with("500 store unavailable"),
            Pause::All => true,
        };
        is_permitted && entry.ended >= self.from && entry.sent <= self.to
    }

    fn may_discard(&self, entry: &Entry) -> bool {
        self.restored_to
            .is_some_and(|time| entry.sent >= time && entry.sent <= self.to)
    }
}
