//! Backups, restore (a new cluster from a backup) and recovery (one node continues the cluster
//! after the loss of the quorum).
//!
//! `index` is the Raft log index of the cluster's state, and `state_hash` is the hash of that
//! state.

use std::path::Path;

use fleet_proto::v1::{
    BackupHead, BackupTail, Instant, ListBackupsResponse, RecoverResponse, RestoreResponse,
    TakenBackup,
};
use serde::Serialize;

use super::coverage::CoverageView;
use super::local::InitView;
use super::{bullets_below, non_empty};
use crate::output::{Block, Table, Time, duration};

/// `cluster backup FILE`.
#[derive(Debug, Serialize)]
pub(crate) struct BackupView {
    path: String,
    cluster_id: String,
    index: u64,
    taken: Time,
    bytes: u64,
    artefacts: u64,
    artefact_bytes: u64,
    state_hash: String,
    sha256: String,
    pub(crate) coverage: Option<CoverageView>,
}

impl BackupView {
    pub(crate) fn new(path: &Path, head: &BackupHead, tail: &BackupTail) -> Self {
        Self {
            path: path.display().to_string(),
            cluster_id: head.cluster_id.clone(),
            index: head.index,
            taken: Time(head.taken),
            bytes: tail.bytes,
            artefacts: head.artefacts,
            artefact_bytes: head.artefact_bytes,
            state_hash: head.state_hash.clone(),
            sha256: tail.sha256.clone(),
            coverage: head.coverage.as_ref().map(CoverageView::from),
        }
    }

    pub(crate) fn text(&self, now_ms: u64) -> String {
        let mut block = Block::default();
        block.row("backup", &self.path);
        block.row("cluster", &self.cluster_id);
        block.row("index", self.index);
        block.row("bytes", self.bytes);
        block.row("artefacts", self.artefacts);
        block.row("state hash", &self.state_hash);
        let coverage = self.coverage.as_ref().filter(|_| self.artefacts > 0);
        block.render() + &coverage.map(|it| it.text(now_ms)).unwrap_or_default()
    }
}

/// `cluster backup schedule` and `cluster backup list`.
#[derive(Debug, Serialize)]
pub(crate) struct BackupList {
    every_ms: Option<u64>,
    keep: Option<u32>,
    directory: Option<String>,
    next: Time,
    failure: Option<String>,
    backups: Vec<BackupRow>,
    /// What the next file would contain.
    pub(crate) coverage: Option<CoverageView>,
}

#[derive(Debug, Serialize)]
struct BackupRow {
    index: u64,
    taken: Time,
    node_id: u64,
    node: String,
    path: String,
    bytes: u64,
    state_hash: String,
}

impl From<&TakenBackup> for BackupRow {
    fn from(taken: &TakenBackup) -> Self {
        Self {
            index: taken.index,
            taken: Time(taken.taken),
            node_id: taken.node_id,
            node: taken.node.clone(),
            path: taken.path.clone(),
            bytes: taken.bytes,
            state_hash: taken.state_hash.clone(),
        }
    }
}

impl From<&ListBackupsResponse> for BackupList {
    fn from(response: &ListBackupsResponse) -> Self {
        let schedule = response.schedule.as_ref();
        Self {
            every_ms: schedule.map(|schedule| schedule.every_ms),
            keep: schedule.map(|schedule| schedule.keep),
            directory: schedule.and_then(|schedule| non_empty(&schedule.directory)),
            next: Time(response.next),
            failure: non_empty(&response.failure),
            backups: response.backups.iter().map(BackupRow::from).collect(),
            coverage: response.coverage.as_ref().map(CoverageView::from),
        }
    }
}

impl BackupList {
    pub(crate) fn text(&self) -> String {
        let mut block = Block::default();
        match self.every_ms {
            Some(every) => block.row("every", duration(every / 1_000)),
            None => block.row(
                "every",
                "never (for daily backups: fleet cluster backup schedule 1d)",
            ),
        }
        if let Some(keep) = self.keep {
            block.row("kept", keep);
            let default_directory = "backups in the leader's data directory";
            block.row(
                "directory",
                self.directory.as_deref().unwrap_or(default_directory),
            );
            block.row("next", self.next);
        }
        block.optional_row("last failed", self.failure.as_deref().unwrap_or_default());
        let table = Table::ruled(&self.backups)
            .column("taken", |backup| backup.taken)
            .right("index", |backup| backup.index)
            .right("bytes", |backup| backup.bytes)
            .column("node", |b| format!("{} ({})", b.node_id, b.node))
            .column("path", |backup| &backup.path);
        block.render() + &table.render_below("\nTaken:\n")
    }
}

/// `cluster restore FILE`.
#[derive(Debug, Serialize)]
pub(crate) struct RestoredView {
    #[serde(flatten)]
    init: InitView,
    /// The id of the cluster that was backed up.
    restored_from: String,
    taken: Time,
    index: u64,
    state_hash: String,
    artefacts: u64,
    /// The builds whose artefacts could not be restored.
    pub(super) lost: Vec<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    warnings: Vec<String>,
    pub(crate) coverage: Option<CoverageView>,
}

impl From<&RestoreResponse> for RestoredView {
    fn from(response: &RestoreResponse) -> Self {
        Self {
            init: InitView::from(&response.founded.clone().unwrap_or_default()),
            restored_from: response.restored_from.clone(),
            taken: Time(Some(Instant {
                unix_ms: response.taken_ms,
            })),
            index: response.index,
            state_hash: response.state_hash.clone(),
            artefacts: response.artefacts,
            lost: response.lost.clone(),
            warnings: response.warnings.clone(),
            coverage: response.coverage.as_ref().map(CoverageView::from),
        }
    }
}

impl RestoredView {
    pub(crate) fn text(&self, now_ms: u64) -> String {
        let mut out = self.cluster_text(now_ms);
        let Some(coverage) = &self.coverage else {
            return out;
        };
        out += &coverage.data_text(now_ms);
        let heading = "\nVolumes on the old disks are attached again when their machine restores or \
            joins, so join\nthose machines first. Then load what is LOST in `fleet volumes` \
            from its snapshot:\n";
        out + &bullets_below(heading, &coverage.restore_commands())
    }

    /// Describes the new cluster and its lost builds.
    pub(super) fn cluster_text(&self, now_ms: u64) -> String {
        let mut block = Block::default();
        block.row("restored from", format!("cluster {}", self.restored_from));
        block.row(
            "taken",
            format!("{}, {}", self.taken, self.taken.ago(now_ms)),
        );
        block.row("index", self.index);
        block.row(
            "state hash",
            format!("{}, as in the backup", self.state_hash),
        );
        block.row("artefacts", self.artefacts);
        let mut out = format!("{}\n{}", block.render(), self.init.text());
        let heading =
            "\nThe artefacts of these builds are lost. Upload the same content to restore them:\n";
        out += &bullets_below(heading, &self.lost);
        out.extend(
            self.warnings
                .iter()
                .map(|it| format!("\nwarning: {}\n", crate::output::escape(it))),
        );
        out
    }
}

/// `cluster recover`.
#[derive(Debug, Serialize)]
pub(crate) struct RecoveredView {
    cluster_id: String,
    node_id: u64,
    name: String,
    /// The number of restores and recoveries, each of which has started a new Raft log.
    generation: u64,
    /// The last entry of this node's old Raft log.
    last_index: u64,
    /// The last command in the recovered state.
    index: u64,
    state_hash: String,
    /// The removed voters.
    removed: Vec<String>,
    /// The directories to which the old Raft log was moved.
    set_aside: Vec<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    damage: Option<DamageView>,
}

#[derive(Debug, Serialize)]
struct DamageView {
    reason: String,
    lost_entries: u64,
}

impl From<&RecoverResponse> for RecoveredView {
    fn from(response: &RecoverResponse) -> Self {
        Self {
            cluster_id: response.cluster_id.clone(),
            node_id: response.node_id,
            name: response.name.clone(),
            generation: response.generation,
            last_index: response.last_index,
            index: response.index,
            state_hash: response.state_hash.clone(),
            removed: response.removed.clone(),
            set_aside: response.set_aside.clone(),
            damage: (!response.damage.is_empty()).then(|| DamageView {
                reason: response.damage.clone(),
                lost_entries: response.lost_entries,
            }),
        }
    }
}

impl RecoveredView {
    pub(crate) fn text(&self) -> String {
        let mut block = Block::default();
        block.row("cluster", &self.cluster_id);
        block.row(
            "remaining node",
            format!("node {} ({})", self.node_id, self.name),
        );
        block.row("generation", self.generation);
        block.row("index", self.index);
        block.row("state hash", &self.state_hash);
        block.row("removed members", self.removed.join(", "));
        block.row("old log kept in", self.set_aside.join(", "));
        if let Some(damage) = &self.damage {
            block.row("log damaged", &damage.reason);
            block.row("lost entries", format!("{} or more", damage.lost_entries));
        }
        format!(
            "{}\nChanges after entry {} are lost. Before a removed node joins again, run on it: \
             fleet node leave --force\n\
             Its volumes are used again when it joins. For data whose disk is gone: fleet snapshot \
             restore --lost\n",
            block.render(),
            self.last_index
        )
    }
}
