//! Adapts the [`StateMachine`] to openraft: applies entries, and builds and installs snapshots.
//!
//! Only one task uses the state machine, so it needs no lock. The applied index is published after
//! the state machine returns, so a reader that sees an index also sees its state.

use std::any::Any;
use std::io::{self, Result};
use std::panic::AssertUnwindSafe;
use std::sync::Arc;

use bytes::Bytes;
use futures::{Stream, TryStreamExt};
use openraft::entry::RaftEntry;
use openraft::storage::{ApplyResponder, EntryResponder, RaftStateMachine};
use openraft::{OptionalSend, RaftSnapshotBuilder, Snapshot};
use tokio::sync::watch;

use super::checkpoints::{self, Checkpoints};
use super::machine::{Committed, SnapshotView, StateMachine};
use super::snapshot::{SnapshotDir, SnapshotFile};
use super::types::{Entry, LogId, Payload, Proposal, SnapshotMeta, StoredMembership, TypeConfig};

pub(crate) type Raft = openraft::Raft<TypeConfig, Applier>;
pub(super) type RaftSnapshot = openraft::type_config::alias::SnapshotOf<TypeConfig, SnapshotFile>;

/// The state machine as openraft sees it.
pub(crate) struct Applier {
    machine: Box<dyn StateMachine>,
    snapshots: SnapshotDir,
    /// Recent states, kept so that replicas can be compared at the same log index.
    checkpoints: Checkpoints,
    last_applied: Option<LogId>,
    membership: StoredMembership,
    applied: watch::Sender<u64>,
}

impl Applier {
    pub(super) fn new(
        machine: impl StateMachine,
        snapshots: SnapshotDir,
        applied: watch::Sender<u64>,
    ) -> Self {
        Self {
            machine: Box::new(machine),
            snapshots,
            checkpoints: Checkpoints::default(),
            last_applied: None,
            membership: StoredMembership::default(),
            applied,
        }
    }

    pub(super) fn checkpoints(&self) -> Checkpoints {
        self.checkpoints.clone()
    }

    fn meta(&self) -> SnapshotMeta {
        SnapshotMeta {
            last_log_id: self.last_applied,
            last_membership: self.membership.clone(),
        }
    }

    /// Applies one batch and responds to the waiting callers.
    fn apply_batch(&mut self, batch: &mut Vec<EntryResponder<TypeConfig>>) -> Result<()> {
        if batch.is_empty() {
            return Ok(());
        }
        let mut responses = self.run(batch)?.into_iter();
        let mut responders: Vec<(ApplyResponder<TypeConfig>, Bytes)> = Vec::new();
        for (entry, responder) in batch.drain(..) {
            let response = match entry.payload {
                Payload::Blank => Bytes::new(),
                Payload::Normal(_) => responses.next().unwrap_or_default(),
                Payload::Membership(membership) => {
                    self.membership = StoredMembership::new(Some(entry.log_id), membership);
                    Bytes::new()
                }
            };
            self.last_applied = Some(entry.log_id);
            responders.extend(responder.map(|responder| (responder, response)));
        }
        self.publish();
        for (responder, response) in responders {
            responder.send(response);
        }
        Ok(())
    }

    /// Runs the state machine over the proposals of a batch.
    fn run(&mut self, batch: &[EntryResponder<TypeConfig>]) -> Result<Vec<Bytes>> {
        let proposals: Vec<Committed<'_>> = batch
            .iter()
            .filter_map(|(entry, _)| as_committed_proposal(entry))
            .collect();
        if proposals.is_empty() {
            return Ok(Vec::new());
        }
        let machine = &mut self.machine;
        // A panic would end this task and leave the rest of the node waiting. An error stops Raft
        // and is reported to the process.
        let responses = std::panic::catch_unwind(AssertUnwindSafe(|| machine.apply(&proposals)))
            .map_err(|panic| machine_error(format!("panicked: {}", panic_message(&*panic))))?
            .map_err(io::Error::other)?;
        if responses.len() != proposals.len() {
            return Err(machine_error(format!(
                "returned {} responses for {} entries",
                responses.len(),
                proposals.len()
            )));
        }
        Ok(responses)
    }

    /// Records a checkpoint of the state, and announces the applied index to readers.
    fn publish(&self) {
        if let Some(last) = self.last_applied {
            self.checkpoints.record(last.index, self.machine.view());
            self.applied.send_replace(last.index);
        }
    }
}

impl RaftStateMachine<TypeConfig> for Applier {
    type SnapshotData = SnapshotFile;
    type SnapshotBuilder = Builder;

    async fn applied_state(&mut self) -> Result<(Option<LogId>, StoredMembership)> {
        Ok((self.last_applied, self.membership.clone()))
    }

    async fn apply<S>(&mut self, mut entries: S) -> Result<()>
    where
        S: Stream<Item = Result<EntryResponder<TypeConfig>>> + Unpin + OptionalSend,
    {
        let mut batch = Vec::new();
        while let Some(entry) = entries.try_next().await? {
            let index = entry.0.index();
            batch.push(entry);
            // End the batch here, so that every replica records the state at this index.
            if checkpoints::is_checkpoint_index(index) {
                self.apply_batch(&mut batch)?;
            }
        }
        self.apply_batch(&mut batch)
    }

    async fn get_snapshot_builder(&mut self) -> Builder {
        // No entry is being applied here, so the view and the metadata are consistent.
        Builder {
            meta: self.meta(),
            view: self.machine.view().into(),
            snapshots: self.snapshots.clone(),
        }
    }

    async fn install_snapshot(
        &mut self,
        meta: &SnapshotMeta,
        snapshot: SnapshotFile,
    ) -> Result<()> {
        // The file was verified when it arrived or when the directory was opened. Restore it before
        // it becomes the current snapshot: the next start of the process must not depend on a file
        // that the state machine cannot read.
        let machine = &mut self.machine;
        let mut body = snapshot.body()?;
        machine
            .restore(&mut body)
            .map_err(|error| machine_error(format!("cannot restore: {error}")))?;
        // Read to the end, because the reader verifies the file as it reads.
        io::copy(&mut body, &mut io::sink())?;
        self.snapshots.make_current(meta, &snapshot)?;
        self.last_applied = meta.last_log_id;
        self.membership = meta.last_membership.clone();
        self.publish();
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> Result<Option<RaftSnapshot>> {
        Ok(self
            .snapshots
            .current()
            .map(|(meta, snapshot)| Snapshot { meta, snapshot }))
    }
}

/// Writes one snapshot while entries continue to be applied.
pub(crate) struct Builder {
    meta: SnapshotMeta,
    view: Arc<dyn SnapshotView>,
    snapshots: SnapshotDir,
}

impl RaftSnapshotBuilder<TypeConfig> for Builder {
    type SnapshotData = SnapshotFile;

    async fn build_snapshot(&mut self) -> Result<RaftSnapshot> {
        let view = self.view.clone();
        let (meta, snapshots) = (self.meta.clone(), self.snapshots.clone());
        let write = move || write_or_return_previous(&snapshots, meta, view.as_ref());
        tokio::task::spawn_blocking(write)
            .await
            .map_err(io::Error::other)?
    }
}

/// Writes a snapshot. A failure, such as a full disk, must not stop Raft, so this then returns the
/// previous snapshot, if there is one. openraft sees that it is not newer, purges nothing, and
/// retries when the next snapshot is due.
fn write_or_return_previous(
    snapshots: &SnapshotDir,
    meta: SnapshotMeta,
    view: &dyn SnapshotView,
) -> Result<RaftSnapshot> {
    let error = match snapshots.write(&meta, view) {
        Ok(snapshot) => return Ok(Snapshot { meta, snapshot }),
        Err(error) => error,
    };
    let Some((meta, snapshot)) = snapshots.current() else {
        return Err(error);
    };
    tracing::error!(%error, "no snapshot could be written; the log grows until one can");
    Ok(Snapshot { meta, snapshot })
}

/// Returns `None` for the blank and membership entries that Raft writes itself.
pub(super) fn as_committed_proposal(entry: &Entry) -> Option<Committed<'_>> {
    let Payload::Normal(Proposal { time_ms, payload }) = &entry.payload else {
        return None;
    };
    Some(Committed {
        index: entry.index(),
        term: entry.log_id.committed_leader_id().term,
        time_ms: *time_ms,
        payload,
    })
}

fn panic_message(panic: &(dyn Any + Send)) -> &str {
    let text = panic.downcast_ref::<String>().map(String::as_str);
    text.or_else(|| panic.downcast_ref::<&str>().copied())
        .unwrap_or("no message")
}

fn machine_error(what: String) -> io::Error {
    io::Error::other(format!("the state machine {what}"))
}
