//! Starts a new Raft log, either from a backup on a new machine or from this node's own log after
//! the cluster has lost its quorum. Each new log increments the log epoch.
//!
//! The agent calls this module while the control process is stopped. Both procedures write a new
//! Raft store, read it back and compare the state hash. They take effect only when the agent then
//! writes the node's identity file with the new epoch. [`crate::start`] later commits the first
//! entries.

use std::{collections::BTreeMap, io, path::PathBuf};

use anyhow::Context as _;
use fleet_local::config::{Identity, Node, Paths, Settings};
use fleet_model::{
    command::RECOVERY_ID_GAP,
    ids::NodeId,
    rules::coverage::{self, Coverage},
};
use fleet_raft::{Damage, OpenError, Options, Position, StateMachine as _};
use fleet_trust::{ClusterKey, hex};
use tokio::sync::watch;

use crate::{
    start,
    store::backup::Backup,
    store::{codec, state_machine::ReplicatedState},
};

/// The Raft store of a new log epoch.
#[derive(Debug, Clone)]
pub struct NewLog {
    /// The index of the last command in the state.
    pub index: u64,
    /// The hash of the state before the first new entry.
    pub state_hash: String,
}

/// The result of restoring a backup.
#[derive(Debug)]
pub struct RestoreSummary {
    pub new_log: NewLog,
    /// The number of artefacts in the backup.
    pub artefacts: u64,
    /// The builds whose artefact is missing, as `app/build`.
    pub builds_without_artefact: Vec<String>,
    pub coverage: Coverage,
}

/// The contents of this node's Raft store after the cluster has lost its quorum.
#[derive(Debug)]
pub struct SurvivingLog {
    /// The ids and addresses of the voters.
    pub voters: BTreeMap<u64, String>,
    /// The index of the last intact log entry.
    pub last_index: u64,
    /// Set if the log could not be read to its end.
    pub damage: Option<Damage>,
    machine: ReplicatedState,
    state: fleet_model::State,
    /// The position of the last intact log entry.
    at: Position,
    /// The highest term that this node has seen.
    term: u64,
}

/// Creates the store for the new log epoch of `identity` from a backup, and imports the artefacts
/// of the backup. Blocks.
///
/// # Errors
/// If the backup is damaged or a write fails. No manual cleanup is needed.
pub fn restore(
    settings: &Settings,
    identity: &Identity,
    backup: &mut Backup,
    key: ClusterKey,
) -> anyhow::Result<RestoreSummary> {
    let paths = settings.paths();
    let (machine, _) = ReplicatedState::from_state(backup.state.clone(), watch::channel(key).1);
    let at = Position {
        index: backup.state.index,
        term: backup.header.term,
        leader: backup.header.node_id,
    };
    let options = prepare_store(settings, identity)?;
    let new_log = write_and_verify(&options, &machine, at, backup.header.term, &backup.hash())?;
    let store = fleet_blobs::Store::open(&paths.blobs(), fleet_blobs::MAX_ARTEFACT_BYTES)
        .context("failed opening the artefacts of this node")?;
    let artefacts = backup.artefacts_into(&store)?;
    let builds = backup.state.builds.values();
    let lost = builds.filter(|build| build.content().any(|(digest, ..)| !store.has(digest)));
    Ok(RestoreSummary {
        new_log,
        artefacts,
        coverage: coverage::of(&backup.state, |digest| store.has(digest)),
        builds_without_artefact: lost
            .map(|build| format!("{}/{}", build.app, build.name))
            .collect(),
    })
}

/// Reads the intact part of the store of `node`. Blocks. The control process must be stopped.
///
/// # Errors
/// See [`OpenError`].
pub fn read_surviving_log(node: &Node, key: ClusterKey) -> Result<SurvivingLog, OpenError> {
    let (mut machine, state) = ReplicatedState::new(watch::channel(key).1);
    let stored = fleet_raft::read_stored_state(
        &start::store_options(&node.settings, &node.identity),
        &mut machine,
    )?;
    let state = state.borrow().clone();
    Ok(SurvivingLog {
        voters: stored.voters,
        last_index: stored.last.index,
        damage: stored.damage,
        machine,
        state,
        at: stored.last,
        term: stored.term,
    })
}

impl SurvivingLog {
    /// Creates the store for the new log epoch of `identity` from this log. The old store is not
    /// changed. Blocks.
    ///
    /// # Errors
    /// If a write fails.
    pub fn recover(&self, settings: &Settings, identity: &Identity) -> anyhow::Result<NewLog> {
        anyhow::ensure!(
            self.state.nodes.contains_key(&NodeId(identity.node_id))
                && self.state.trust.operator.is_some(),
            "the intact part of the log ends at entry {}, before this node became a member; recover \
             on another control node or restore a backup",
            self.last_index
        );
        let hash = hex(&codec::hash(&self.state));
        // Skip ahead in the log, so that no id is assigned twice. Ids are derived from log indices,
        // and the lost nodes may have assigned ids that this node never received.
        let at = Position {
            index: self.at.index + RECOVERY_ID_GAP,
            ..self.at
        };
        let options = prepare_store(settings, identity)?;
        write_and_verify(&options, &self.machine, at, self.term, &hash)
    }
}

/// Removes what an earlier attempt left at the location of the new store. That is safe, because no
/// identity refers to it yet.
fn prepare_store(settings: &Settings, identity: &Identity) -> anyhow::Result<Options> {
    let cleared = clear(&settings.paths(), identity.log_epoch);
    cleared.context("failed clearing an earlier attempt")?;
    Ok(start::store_options(settings, identity))
}

fn write_and_verify(
    options: &Options,
    machine: &ReplicatedState,
    at: Position,
    term: u64,
    hash: &str,
) -> anyhow::Result<NewLog> {
    fleet_raft::create_from_state(options, at, term, machine.view().as_ref())
        .context("failed creating the new log")?;
    let (mut reread, state) = machine.emptied();
    fleet_raft::read_stored_state(options, &mut reread)
        .context("failed reading the new log back")?;
    let state = state.borrow().clone();
    let actual = hex(&codec::hash(&state));
    anyhow::ensure!(
        actual == hash,
        "the state in the new log has the hash {actual} instead of {hash}"
    );
    Ok(NewLog {
        index: state.index,
        state_hash: actual,
    })
}

fn clear(paths: &Paths, log_epoch: u64) -> io::Result<()> {
    for directory in epoch_directories(paths, log_epoch) {
        match std::fs::remove_dir_all(&directory) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            _ => {}
        }
    }
    Ok(())
}

/// Returns the identity of the first node of a restored cluster. A node that joins gets the log
/// index of its registration as its id. This node's id is the index of the empty entry that the new
/// leader appends first, so no other node can get the same id.
pub fn first_node_identity(
    backup: &Backup,
    cluster_id: String,
    name: String,
    roles: Vec<String>,
) -> Identity {
    Identity {
        version: Identity::VERSION,
        cluster_id,
        cluster_name: backup.state.cluster.name.clone(),
        node_id: backup.state.index + 1,
        name,
        domain: backup.state.cluster.domain.clone(),
        roles,
        log_epoch: backup.state.cluster.log_epoch + 1,
    }
}

/// Returns the directories of the log epoch of `node`, which are unused after a recovery.
pub fn log_directories(node: &Node) -> Vec<PathBuf> {
    epoch_directories(&node.paths(), node.identity.log_epoch).into()
}

/// Returns the directories of the Raft log and of the Raft snapshots of a log epoch.
pub(crate) fn epoch_directories(paths: &Paths, epoch: u64) -> [PathBuf; 2] {
    [
        paths.raft_of_epoch(epoch),
        paths.raft_snapshots_of_epoch(epoch),
    ]
}
