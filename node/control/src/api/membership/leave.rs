//! Removes a node that asks to leave, in five steps: move its data, move its frontends, remove it
//! from Raft, copy the artefacts that only it has, and delete its record.
//!
//! The progress is replicated, so a retry continues at the same step, also on a new leader. The
//! leader runs the procedure, because the leaving node stops receiving the log after the second
//! step. If the leader itself leaves, it transfers leadership and then forwards the request.

use std::time::Duration;

use fleet_model::{
    Command, State,
    command::check_leave,
    command::{NodeChange, refuse_if_node_has_volumes},
    data::volume::Kind,
    ids::{MoveId, NodeId, RequestId},
    plan::addresses,
    rules::copies,
    status::goal::{Goal, Progress},
};
use fleet_proto::internal::{LeaveRequest, LeaveResponse, membership_client::MembershipClient};
use tonic::Status;

use super::Service;
use crate::{
    api::{moves, request_id},
    cluster::membership,
    context::forward,
    errors::{failed_precondition, leader_changed, rejected, unavailable, with_reason},
};

/// How long moving the frontends may take.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(300);

/// How long the removal from Raft, or the wait for a new leader, may take.
const DEMOTION_TIMEOUT: Duration = Duration::from_secs(60);

/// How long copying the artefacts may take.
const COPY_TIMEOUT: Duration = Duration::from_secs(200);

/// How often the caller gets the progress of moves.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(1);

/// Raft does not notify about membership changes, so they are polled.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

impl Service {
    pub(super) async fn remove_node(&self, request: LeaveRequest) -> Result<LeaveResponse, Status> {
        if let Some(peer) = forward::leader(&self.context).await? {
            let response = MembershipClient::new(peer).leave(request).await;
            return response
                .map(tonic::Response::into_inner)
                .map_err(forward::relayed);
        }
        let node = NodeId(request.node_id);
        if self.context.local_state().was_removed(node) {
            // A retry after a lost response.
            return Ok(self.response(node));
        }
        // The data moves before the drain. Its users could not be replaced on a draining node.
        if let Some(pending) = self.move_data(&request, &request.moves).await? {
            return Ok(pending);
        }
        let drain = NodeChange::Drain { deadline: None };
        self.commit_step(&request, "drain", drain).await?;
        let context = &self.context;
        let drained = (context.observations).drained_at(&request.request_id, context.now());
        self.wait_until_drained(node).await?;
        // A volume may have been created on the node before the drain.
        if let Some(pending) = self.move_data(&request, &[]).await? {
            return Ok(pending);
        }
        if addresses::may_be_cached(&context.local_state(), node, drained, context.now()) {
            tokio::time::sleep(PROGRESS_INTERVAL).await;
            return Ok(LeaveResponse {
                pending: "waiting a minute, until resolvers no longer have its address".to_owned(),
                ..LeaveResponse::default()
            });
        }
        if request.has_ingress {
            // A leave that will be refused must not interrupt the ingress.
            check_leave(&context.local_state(), node).map_err(rejected)?;
            return Ok(LeaveResponse {
                pending: "waiting until the requests in its ingress have finished".to_owned(),
                stop_ingress: true,
                ..LeaveResponse::default()
            });
        }
        self.commit_step(&request, "leave", NodeChange::Leave)
            .await?;
        let is_leader = self.context.is_leader();
        if node == self.context.id() || !is_leader {
            return self.forward_to_new_leader(request).await;
        }
        self.wait_until_removed(node).await?;
        self.wait_until_copied(node).await?;
        let remove = NodeChange::Remove { force: false };
        self.commit_step(&request, "remove", remove).await?;
        Ok(self.response(node))
    }

    fn response(&self, node: NodeId) -> LeaveResponse {
        let state = self.context.local_state();
        let warnings = state.kept_data_warnings(node).collect();
        LeaveResponse {
            warnings,
            ..LeaveResponse::default()
        }
    }

    /// Waits a moment for the moves `begun`, or begins those that are needed. Returns `None` when
    /// the node has no data left to move.
    async fn move_data(
        &self,
        request: &LeaveRequest,
        begun: &[u64],
    ) -> Result<Option<LeaveResponse>, Status> {
        let node = NodeId(request.node_id);
        let mut ids: Vec<MoveId> = begun.iter().copied().map(MoveId).collect();
        let is_running = |state: &State| state.running_moves().any(|it| ids.contains(&it.id));
        let mut states = self.context.state.clone();
        let ended = async { states.wait_for(|state| !is_running(state)).await.is_ok() };
        let _ = tokio::time::timeout(PROGRESS_INTERVAL, ended).await;
        let mut state = self.context.quorum_read().await?;
        match Goal::Moved(ids.clone(), None).progress(&state, &[]) {
            Progress::Pending { .. } | Progress::Blocked(_) => {}
            Progress::Failed(reason) => {
                let hint = "the node is still a member; to try again: fleet node leave";
                return Err(failed_precondition("MOVE_FAILED", reason, hint));
            }
            Progress::Reached(_) => match refuse_if_node_has_volumes(&state, node) {
                Ok(()) => return Ok(None),
                Err(refusal) if !request.moves_data => return Err(rejected(refusal)),
                Err(_) if has_data_to_move(&state, node) => {
                    let id = format!(
                        "{}+move-{}",
                        request_id(&request.request_id)?.0,
                        state.index
                    );
                    let command = moves::evacuation(&self.context, &state, node);
                    let id = RequestId(id.into());
                    let outcome = self.context.submit(&id, "node", &command).await?;
                    ids = moves::ids(&outcome).to_vec();
                    state = self.context.quorum_read().await?;
                }
                Err(_) if state.volumes_on(node).any(|it| it.kind == Kind::Temporary) => {
                    tokio::time::sleep(PROGRESS_INTERVAL).await
                }
                // The drain switches durable databases over. If it cannot, the next step is refused.
                Err(_) => return Ok(None),
            },
        }
        let current = state.running_moves().find(|it| ids.contains(&it.id));
        let pending = current.map_or_else(
            || "waiting for a restore or a verification that uses this node".to_owned(),
            |it| {
                format!(
                    "{}: {}",
                    it.environment,
                    moves::to_api(&self.context.observations, self.context.now(), &state, it).text
                )
            },
        );
        let moves = ids.iter().map(|id| id.0).collect();
        Ok(Some(LeaveResponse {
            pending,
            moves,
            ..LeaveResponse::default()
        }))
    }

    /// Commits `change` with a request id that includes `step`, so that it takes effect once.
    async fn commit_step(
        &self,
        request: &LeaveRequest,
        step: &str,
        change: NodeChange,
    ) -> Result<(), Status> {
        request_id(&request.request_id)?;
        let id = RequestId(format!("{}+{step}", request.request_id).into());
        let node = NodeId(request.node_id);
        let command = Command::ChangeNode { node, change };
        self.context.submit(&id, "node", &command).await?;
        Ok(())
    }

    /// Waits until no frontend is left on a node.
    async fn wait_until_drained(&self, node: NodeId) -> Result<(), Status> {
        let mut states = self.context.state.clone();
        let goal = Goal::Drained(node);
        let drained = async {
            loop {
                match goal.progress(&states.borrow_and_update(), &[]) {
                    Progress::Pending { .. } | Progress::Blocked(_) => {}
                    Progress::Reached(_) => return Ok(()),
                    Progress::Failed(reason) => {
                        let hint = "run fleet node leave again";
                        return Err(with_reason(tonic::Code::Aborted, "UNDRAINED", reason, hint));
                    }
                }
                if states.changed().await.is_err() {
                    return Err(unavailable("this node is stopping"));
                }
            }
        };
        match tokio::time::timeout(DRAIN_TIMEOUT, drained).await {
            Ok(outcome) => outcome,
            Err(_) => {
                let remaining =
                    fleet_model::status::goal::remaining_on(&self.context.local_state(), node)
                        .join("; ");
                let hint = "stop the remaining frontends after a deadline: fleet node drain NODE --deadline 60";
                let message = format!("not empty after {DRAIN_TIMEOUT:?}: {remaining}");
                Err(failed_precondition("IN_USE", message, hint))
            }
        }
    }

    /// Waits for a new leader and forwards the request. Used if this node is leaving or has lost
    /// leadership.
    async fn forward_to_new_leader(&self, request: LeaveRequest) -> Result<LeaveResponse, Status> {
        let mut leadership = self.context.consensus.leadership();
        let new_leader = leadership.wait_for(|l| !l.is_self && l.leader.is_some());
        let result = tokio::time::timeout(DEMOTION_TIMEOUT, new_leader).await;
        // `map` drops the watch guard, which must not be held across an await.
        match result.map(|result| result.is_ok()) {
            Ok(true) => Box::pin(self.remove_node(request)).await,
            Ok(false) => Err(unavailable("this node is stopping")),
            Err(_) => Err(still_a_member("no other voter is ready to lead")),
        }
    }

    /// Waits until a node is no longer a Raft member.
    async fn wait_until_removed(&self, node: NodeId) -> Result<(), Status> {
        let removed = async {
            while membership::is_member(&self.context, node) {
                if !self.context.is_leader() {
                    return Err(leader_changed());
                }
                tokio::time::sleep(POLL_INTERVAL).await;
            }
            Ok(())
        };
        let result = tokio::time::timeout(DEMOTION_TIMEOUT, removed).await;
        result.unwrap_or_else(|_| {
            Err(still_a_member(
                "the node could not be removed from Raft yet",
            ))
        })
    }

    /// Waits until other nodes have copies of all artefacts of a node. A timeout is not an error
    /// here: the removal is then rejected with a list of the missing copies.
    async fn wait_until_copied(&self, node: NodeId) -> Result<(), Status> {
        let mut states = self.context.state.clone();
        let copied = states.wait_for(|state| copies::only_on(state, node).next().is_none());
        let result = tokio::time::timeout(COPY_TIMEOUT, copied).await;
        match result.map(|result| result.is_ok()) {
            Ok(false) => Err(unavailable("this node is stopping")),
            Ok(true) | Err(_) => Ok(()),
        }
    }
}

/// Whether a node has data that can move, or is receiving some.
fn has_data_to_move(state: &State, node: NodeId) -> bool {
    let mut moves = state.running_moves();
    state.movable_volumes_on(node).next().is_some()
        || moves.any(|it| it.is_undecided() && it.to.node == node)
}

fn still_a_member(message: &str) -> Status {
    let hint = "a majority of the other control nodes must be up; then retry: fleet node leave";
    failed_precondition("STILL_A_MEMBER", message, hint)
}
