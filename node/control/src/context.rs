//! What every part of the control process shares.

use std::{sync::Arc, time::Duration};

use fleet_model::{
    Command, Detail, Outcome, Rejection, State,
    ids::{NodeId, RequestId},
    report::Waiting,
};
use tokio::sync::watch;

use super::{board::Board, codec, fingerprint, format, monitor::Monitor, workers::Workers};
use fleet_local::{clock, config, status::Alarms};
use fleet_raft::{ProposeError, ReadError};

/// How long a proposal may take before its outcome is called unknown.
const PROPOSAL_TIMEOUT: Duration = Duration::from_secs(10);

/// How long a follower waits to apply a command that it has proposed.
const APPLY_TIMEOUT: Duration = Duration::from_secs(1);

/// Handles to everything, cheap to share.
pub(crate) struct Context {
    pub(crate) node: config::Node,
    pub(crate) consensus: fleet_raft::Handle,
    /// The state as applied on this node; a clone costs O(1).
    pub(crate) state: watch::Receiver<State>,
    /// What the leader hears; empty elsewhere.
    pub(crate) board: Board,
    pub(super) duplicates: super::discovery::Duplicates,
    pub(crate) monitor: Monitor,
    pub(crate) workers: Workers,
    /// Problems of this process. Each makes `/readyz` fail.
    pub(crate) alarms: Alarms,
    /// What the leader's last plan waits for; empty elsewhere.
    pub(crate) waiting: watch::Sender<Arc<Vec<Waiting>>>,
    pub(super) git: super::git::Caches,
    pub(crate) blobs: fleet_blobs::Store,
    pub(super) ssh: super::ssh::Ssh,
    pub(crate) clock: clock::Steady,
    fingerprint_key: Option<fingerprint::Key>,
}

/// A command that took effect.
#[derive(Debug)]
pub(crate) struct Done {
    /// Log index at which it did.
    pub(crate) index: u64,
    pub(crate) detail: Detail,
    /// The request was known: this is what the first one was answered.
    pub(crate) repeated: bool,
}

/// Why a command was not carried out.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Refused {
    /// The domain said no.
    #[error(transparent)]
    Rejected(#[from] Rejection),
    /// It did not get that far, or nobody knows whether it did.
    #[error(transparent)]
    NotProposed(#[from] ProposeError),
    #[error("failed reading the answer to a command")]
    Answer(#[from] codec::DecodeError),
}

impl Context {
    pub(crate) fn new(
        node: config::Node,
        consensus: fleet_raft::Handle,
        state: watch::Receiver<State>,
        blobs: fleet_blobs::Store,
        clock: clock::Steady,
    ) -> Self {
        let (waiting, _) = watch::channel(Arc::default());
        Self {
            fingerprint_key: fingerprint::Key::read(&node),
            node,
            consensus,
            state,
            board: Board::default(),
            duplicates: super::discovery::Duplicates::default(),
            monitor: Monitor::default(),
            workers: Workers::default(),
            alarms: Alarms::default(),
            waiting,
            git: super::git::Caches::default(),
            blobs,
            ssh: super::ssh::Ssh::default(),
            clock,
        }
    }

    pub(crate) fn id(&self) -> NodeId {
        NodeId(self.node.identity.node_id)
    }

    /// Whether `state` is that of this node's cluster: not empty, as right after a start, and not that
    /// of the cluster a backup was taken of, which a restored log begins with.
    pub(crate) fn knows_its_cluster(&self, state: &State) -> bool {
        let identity = &self.node.identity;
        state.cluster.id == identity.cluster_id
            && state.cluster.generation == identity.generation
            && state.trust.operator.is_some()
    }

    /// The state as applied here.
    pub(crate) fn snapshot(&self) -> State {
        self.state.borrow().clone()
    }

    /// The state no older than the moment of the call, wherever the leader is; with `stale`, the
    /// state as applied here.
    pub(crate) async fn read(&self, stale: bool) -> Result<State, ReadError> {
        if !stale {
            self.consensus.read_barrier().await?;
        }
        Ok(self.snapshot())
    }

    /// The state after what was just committed, to tell of it; as far as this node knows it, if the others are
    /// gone by now. A failure here would be told as one that has changed nothing.
    pub(crate) async fn afterwards(&self) -> State {
        let read = self.read(false).await;
        read.unwrap_or_else(|_| self.snapshot())
    }

    /// Commits a command of a user; a retry with the same `request` gets the first answer.
    pub(crate) async fn ask(
        &self,
        request: &RequestId,
        actor: &str,
        command: &Command,
    ) -> Result<Done, Refused> {
        self.propose(Some(request), actor, command).await
    }

    /// Commits a command of the cluster itself.
    pub(crate) async fn act(&self, command: &Command) -> Result<Done, Refused> {
        let done = self.propose(None, "fleet", command).await?;
        // Callers go on from the local state, and a follower learns of the commit later. The command
        // has taken effect even if this fails.
        let _ = self.consensus.wait_applied(done.index, APPLY_TIMEOUT).await;
        Ok(done)
    }

    async fn propose(
        &self,
        request: Option<&RequestId>,
        actor: &str,
        command: &Command,
    ) -> Result<Done, Refused> {
        let level = self.state.borrow().format_level();
        if command.format_level() > level {
            // Boxed so that this rare path does not enlarge the future of every proposal.
            Box::pin(format::raise_for(self, actor, command)).await?;
        }
        self.propose_unchecked(request, actor, command).await
    }

    /// Proposes without checking the format level. Only for the command that raises it.
    pub(super) async fn propose_unchecked(
        &self,
        request: Option<&RequestId>,
        actor: &str,
        command: &Command,
    ) -> Result<Done, Refused> {
        if self.consensus.has_diverged() {
            let reason = "this node's state has diverged".to_owned();
            return Err(ProposeError::Unavailable { reason }.into());
        }
        let key = request.and(self.fingerprint_key.as_ref());
        let fingerprint = key.and_then(fingerprint::Key::current);
        let payload = codec::encode_request(request, fingerprint, actor, command);
        let applied = self.consensus.propose(payload, PROPOSAL_TIMEOUT).await?;
        let Outcome { index, detail } = codec::decode_answer(&applied.answer)??;
        Ok(Done {
            index,
            detail,
            repeated: index != applied.index,
        })
    }

    /// Cluster time, for decisions of the leader.
    pub(crate) fn now(&self) -> fleet_model::Time {
        self.clock.now()
    }

    /// The fence of an order derived from `state`.
    pub(crate) fn fence(&self, state: &State) -> fleet_proto::internal::Fence {
        let term = self.consensus.leadership().borrow().term;
        fleet_proto::internal::Fence {
            term,
            index: state.index,
        }
    }
}

/// Addresses of all control nodes, for those who must find the leader.
///
/// After a move, the record of a node lags. Receivers replace their list with this one, so the old
/// address could disconnect them permanently.
pub(crate) fn control_addresses(context: &Context, state: &State) -> Vec<String> {
    state
        .nodes_with(fleet_model::node::Role::Control)
        .map(|node| {
            let current = context.consensus.address(node.id.0);
            current.unwrap_or_else(|| node.address.clone())
        })
        .collect()
}
