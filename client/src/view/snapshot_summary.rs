//! The last snapshot of a resource or volume, and the data that is missing after a node loss or a
//! restore, for `env describe`.

use fleet_proto::v1::SnapshotSummary;
use serde::Serialize;

use super::{non_empty, paragraph};
use crate::output::Time;

#[derive(Debug, Serialize)]
pub(super) struct SnapshotSummaryView {
    /// The snapshot that a restore would load.
    last: Option<String>,
    last_taken: Time,
    /// Whether a trial restore of that snapshot has succeeded.
    last_verified: bool,
    /// The snapshot of the last restore, which lost the writes between the two times below.
    restored_from: Option<String>,
    missing_from: Time,
    missing_until: Time,
    /// The node of the replaced data has not confirmed that the writes there have ended.
    missing_is_open: bool,
    /// The kept volume that has the missing writes.
    kept_id: Option<u64>,
    /// The node of the data has been lost only for the time that a reboot can take.
    #[serde(skip)]
    is_node_expected: bool,
    #[serde(skip)]
    notes: Vec<String>,
    #[serde(skip)]
    recovery_command: Option<String>,
}

/// A resource or volume, for the notes below its table.
pub(super) struct DataStore<'a> {
    /// Such as `resource main`.
    pub(super) name: String,
    /// Why the store is not available; may be empty.
    pub(super) reason: &'a str,
    /// Whether the only copy of the data is on a lost node.
    pub(super) is_lost: bool,
    /// The command, after `fleet`, that replaces the store with an empty one.
    pub(super) destroy_command: String,
    pub(super) snapshots: Option<&'a SnapshotSummaryView>,
}

impl SnapshotSummaryView {
    /// Returns the cell of the column `last snapshot`.
    pub(super) fn cell(summary: Option<&Self>) -> String {
        match summary {
            None => String::new(),
            Some(Self { last: None, .. }) => "none".to_owned(),
            Some(summary) if summary.last_verified => summary.last_taken.to_string(),
            Some(summary) => format!("{} (not verified)", summary.last_taken),
        }
    }
}

impl DataStore<'_> {
    /// Returns the command, after `fleet`, that gives up the data of the store, once its node is
    /// no longer expected back.
    pub(super) fn recovery_command(&self) -> Option<&str> {
        let summary = self.snapshots;
        let summary = summary.filter(|summary| self.is_lost && !summary.is_node_expected)?;
        let command = summary.recovery_command.as_ref();
        Some(command.unwrap_or(&self.destroy_command))
    }

    /// Returns what is wrong with the store and which data is missing, or nothing.
    pub(super) fn notes(&self) -> String {
        let mut lines: Vec<_> = self.reason.lines().map(str::to_owned).collect();
        lines.extend(self.snapshots.iter().flat_map(|it| it.notes.clone()));
        paragraph(&self.name, &lines.join("\n"))
    }
}

impl From<&SnapshotSummary> for SnapshotSummaryView {
    fn from(summary: &SnapshotSummary) -> Self {
        let last = summary.last.as_ref();
        Self {
            last: last.map(|part| part.snapshot.clone()),
            last_taken: Time(last.and_then(|part| part.taken)),
            last_verified: summary.last_verified,
            restored_from: non_empty(&summary.restored_from),
            missing_from: Time(summary.missing_from),
            missing_until: Time(summary.missing_until),
            missing_is_open: summary.missing_is_open,
            kept_id: Some(summary.kept_id).filter(|id| *id > 0),
            notes: summary.notes.clone(),
            recovery_command: non_empty(&summary.recovery_command),
            is_node_expected: Time(summary.node_expected_until).is_in_the_future(),
        }
    }
}
