//! The state that all parts of the control process share.

pub(crate) mod access_notes;
pub(crate) mod build_output;
pub(crate) mod dispatch;
pub(crate) mod fingerprint;
pub(crate) mod forward;
pub(crate) mod gateways;
pub(crate) mod git_locks;
pub(crate) mod migration;
pub(crate) mod observations;
pub(crate) mod periodic;
mod propose;
pub(crate) mod route_failures;
pub(crate) mod shared_waits;
pub(crate) mod status_reports;
pub(crate) mod tunnels;

use std::{
    collections::BTreeSet,
    sync::{Arc, OnceLock},
    time::Duration,
};

use fleet_local::{clock, config, status::Alarms};
use fleet_model::{
    Command, Detail, Outcome, State,
    command::Provenance,
    ids::{NodeId, RequestId},
    rules::report::Waiting,
    team::audit,
};
use fleet_proto::internal::{Fence, HistoryBatch};
use fleet_raft::{ProposeError, ReadError};
use fleet_trust::ClusterKey;
use tokio::sync::{Mutex, broadcast, watch};

use self::{
    git_locks::CacheLocks, observations::ObservationStore, status_reports::Monitor,
    tunnels::Workers,
};
use crate::{
    errors::{CommandError, NoQuorum},
    store::{backup::BackupContents, codec, history::History, sealed},
};

/// The time after which the outcome of a proposal is reported as unknown.
const PROPOSAL_TIMEOUT: Duration = Duration::from_secs(10);

pub(crate) struct Context {
    pub(crate) node: config::Node,
    pub(crate) consensus: fleet_raft::Handle,
    /// The state as applied on this node. A clone costs O(1).
    pub(crate) state: watch::Receiver<State>,
    /// The latest reports of workers and ingresses. Empty on followers.
    pub(crate) observations: ObservationStore,
    /// The ids and addresses of cloned nodes (for example, a copied VM) that ran at the same time
    /// as their original. The log and the vote of a clone are outdated, so it must not take over
    /// when the original is unreachable.
    pub(super) duplicates: Mutex<BTreeSet<(u64, String)>>,
    /// The latest status report of each fleet process in the cluster.
    pub(crate) monitor: Monitor,
    /// The tunnels through which this node calls workers.
    pub(crate) workers: Workers,
    pub(crate) dispatcher: dispatch::Dispatcher,
    waits: shared_waits::SharedWaits,
    /// Problems of this process.
    pub(crate) alarms: Alarms,
    /// What rollouts, builds and frontends are waiting for, according to the planner's last run.
    /// Empty on followers.
    pub(crate) waiting: watch::Sender<Arc<Vec<Waiting>>>,
    /// The bytes that the current off-site backup has uploaded, and all that it must upload.
    pub(crate) upload_progress: watch::Sender<(u64, u64)>,
    pub(super) git_cache_locks: CacheLocks,
    pub(crate) history: Arc<History>,
    /// What this node adds to the history as the leader.
    pub(crate) new_batches: broadcast::Sender<HistoryBatch>,
    pub(crate) blobs: fleet_blobs::Store,
    pub(super) ssh_server: watch::Sender<Option<Arc<fleet_ssh::Server>>>,
    /// Set once this node listens for SSH.
    pub(super) ssh_port: OnceLock<u16>,
    pub(crate) clock: clock::ClusterClock,
    pub(crate) keys: watch::Sender<ClusterKey>,
    /// Locked while the file of the cluster key or of the operator token is written.
    pub(crate) key_file: Mutex<()>,
    pub(crate) access_notes: access_notes::AccessNotes,
}

/// The result of a command that took effect.
#[derive(Debug)]
pub(crate) struct CommandOutcome {
    /// The log index at which it took effect.
    pub(crate) index: u64,
    pub(crate) detail: Detail,
    /// The request id was already known, and this is the result of the first request.
    pub(crate) repeated: bool,
}

impl Context {
    pub(crate) fn new(
        node: config::Node,
        consensus: fleet_raft::Handle,
        state: watch::Receiver<State>,
        blobs: fleet_blobs::Store,
        clock: clock::ClusterClock,
        keys: watch::Sender<ClusterKey>,
    ) -> Self {
        let (waiting, _) = watch::channel(Arc::default());
        Self {
            history: History::new(node.paths().history()).into(),
            new_batches: broadcast::Sender::new(16),
            keys,
            key_file: Mutex::default(),
            access_notes: Default::default(),
            node,
            consensus,
            state,
            observations: ObservationStore::default(),
            duplicates: Mutex::default(),
            monitor: Monitor::default(),
            workers: Workers::default(),
            dispatcher: Default::default(),
            waits: Default::default(),
            alarms: Alarms::default(),
            waiting,
            upload_progress: watch::Sender::default(),
            git_cache_locks: CacheLocks::default(),
            blobs,
            ssh_server: watch::Sender::default(),
            ssh_port: OnceLock::new(),
            clock,
        }
    }

    pub(crate) fn id(&self) -> NodeId {
        NodeId(self.node.identity.node_id)
    }

    /// Returns whether `state` belongs to this node's cluster. It does not in two cases: right
    /// after a start the state is empty, and early in a restore it is still that of the backed-up
    /// cluster.
    pub(crate) fn is_own_cluster(&self, state: &State) -> bool {
        let identity = &self.node.identity;
        state.cluster.id == identity.cluster_id
            && state.cluster.log_epoch == identity.log_epoch
            // The hash of the operator's token is `None` until the cluster is initialised.
            && state.trust.operator.is_some()
    }

    pub(crate) fn cluster_key(&self) -> ClusterKey {
        self.keys.borrow().clone()
    }

    pub(crate) fn is_leader(&self) -> bool {
        self.consensus.leadership().borrow().is_self
    }

    pub(crate) fn term(&self) -> u64 {
        self.consensus.leadership().borrow().term
    }

    /// Runs `task` during each term in which this node is the leader, and cancels it when the term
    /// ends. Returns when `task` returns or Raft stops.
    pub(crate) async fn while_leader<F: Future<Output = ()>>(&self, task: impl Fn() -> F) {
        let mut leadership = self.consensus.leadership();
        while let Ok(term) = leadership.wait_for(|l| l.is_self).await.map(|l| l.term) {
            tokio::select! {
                () = task() => return,
                _ = leadership.wait_for(|l| !l.is_self || l.term != term) => {}
            }
        }
    }

    /// Returns the state as applied on this node.
    pub(crate) fn local_state(&self) -> State {
        self.state.borrow().clone()
    }

    /// Passes the latest state to the sessions of workers.
    pub(crate) fn dispatch(&self) {
        self.dispatcher.advance(|last| {
            let state = self.local_state();
            let addresses = control_addresses(self, &state);
            (state.index != last.state.index || addresses != last.control_addresses)
                .then(|| dispatch::Version::new(state, addresses))
        });
    }

    /// Returns a state that includes every command committed before the call (Raft's ReadIndex).
    pub(crate) async fn quorum_read(&self) -> Result<State, NoQuorum> {
        self.consensus.read_barrier().await?;
        migration::run(self).await.map_err(|error| {
            let reason = error.to_string();
            ReadError::Unavailable { reason }
        })?;
        Ok(self.local_state())
    }

    /// Proposes without the migration of older data. `actor` names the user or node that issued the
    /// command.
    async fn propose_unchecked(
        &self,
        request: Option<&RequestId>,
        actor: &str,
        audit: Option<audit::Record>,
        command: &Command,
    ) -> Result<CommandOutcome, CommandError> {
        if self.consensus.has_diverged() {
            let reason = "this node's state has diverged".to_owned();
            return Err(ProposeError::Unavailable { reason }.into());
        }
        let credential = audit.as_ref().map(|record| &record.credential);
        let provenance = Provenance {
            fingerprint: request
                .and_then(|_| fingerprint::current(&self.keys.borrow(), credential)),
            audit,
        };
        let payload = codec::encode_request(request, provenance, actor, command);
        let payload = sealed::seal_entry(&self.keys.borrow(), &payload);
        let applied = self.consensus.propose(payload, PROPOSAL_TIMEOUT).await?;
        let Outcome { index, detail } = codec::decode_result(&applied.answer)??;
        Ok(CommandOutcome {
            index,
            detail,
            repeated: index != applied.index,
        })
    }

    /// Returns cluster time, the clock with which the leader timestamps Raft entries.
    pub(crate) fn now(&self) -> fleet_model::Time {
        self.clock.now()
    }

    /// Returns a backup of `state` without artefacts, taken by this node.
    pub(crate) fn backup_of(&self, state: State, taken: fleet_model::Time) -> BackupContents {
        BackupContents {
            state,
            term: self.term(),
            node: self.id(),
            taken,
            artefacts: None,
        }
    }

    /// Returns the fencing token for a message to a worker or ingress that is derived from `state`.
    /// The receiver rejects a message whose token is lower than one that it has already accepted.
    pub(crate) fn fence(&self, state: &State) -> Fence {
        let (term, index) = (self.term(), state.index);
        Fence { term, index }
    }
}

/// Returns the addresses of all control nodes, for workers and ingresses.
///
/// Raft's address takes precedence, because the address in `state` lags after a change. Receivers
/// replace their list with this one, so an old address could disconnect them permanently.
pub(crate) fn control_addresses(context: &Context, state: &State) -> Vec<String> {
    state
        .nodes_with(fleet_model::cluster::node::Role::Control)
        .map(|node| {
            let current = context.consensus.address(node.id.0);
            current.unwrap_or_else(|| node.address.clone())
        })
        .collect()
}

/// Returns the addresses of the other control nodes.
pub(crate) fn control_peers(context: &Context) -> Vec<config::Endpoint> {
    let (state, known) = (context.local_state(), context.consensus.addresses());
    let peers = state
        .nodes_with(fleet_model::cluster::node::Role::Control)
        .filter(|node| node.id != context.id());
    peers
        .filter_map(|node| known.get(&node.id.0).unwrap_or(&node.address).parse().ok())
        .collect()
}
