//! Every control node collects the status of all nodes here. `fleet_model::status` evaluates it.

pub(crate) mod history;
pub(crate) mod metrics;
pub(crate) mod problems;
mod service;

use std::{
    collections::BTreeMap,
    sync::Arc,
    time::{Duration, Instant},
};

use fleet_local::status;
use fleet_model::{
    State,
    ids::NodeId,
    status::{Follower, Problem, ProblemKind, Source, View},
    time::Millis,
};

use crate::context::control_peers;
use crate::context::{Context, status_reports::now};

pub(super) use self::service::service;

/// Pause after a failed quorum read.
const RETRY_DELAY: Duration = Duration::from_millis(500);

const QUORUM_LOST_AFTER: Duration = Duration::from_secs(3);

/// Reports to the other control nodes and checks the quorum, until dropped.
pub(super) fn run(context: Arc<Context>) -> impl Future<Output = ()> {
    // An alarm is a problem that this process reports about itself. Raise this one before the task
    // is spawned, so that `/readyz` cannot succeed before the first check.
    let starting = "has not reached a quorum since it started";
    context.alarms.raise(ProblemKind::NoQuorum, starting);
    async move {
        let next = || {
            let mut report = status::report(&context.node, &context.alarms);
            // The leader adds the problems that only it can detect. Followers evaluate the problems
            // too, because each evaluation updates how long a problem has existed.
            let found = of_nodes(&context).into_iter();
            if context.is_leader() {
                report
                    .problems
                    .extend(found.filter(|p| p.kind.needs_leader()));
            }
            (report, control_peers(&context))
        };
        let publish = status::publish(&context.node.trust, Source::Control, next, Arc::default());
        tokio::join!(publish, check_quorum(&context));
    }
}

/// Raises an alarm while quorum reads fail. Knowing a leader is not enough, because that leader may
/// be dead or partitioned. A quorum read proves that a majority responds and that this node applies
/// the log.
async fn check_quorum(context: &Context) {
    let mut failing_since = None;
    loop {
        let pause = match context.quorum_read().await {
            Ok(_) => {
                context.alarms.clear(ProblemKind::NoQuorum);
                failing_since = None;
                status::INTERVAL
            }
            Err(error) => {
                let detail = format!("quorum reads fail: {error}");
                context.alarms.raise(ProblemKind::NoQuorum, detail);
                if failing_since.get_or_insert_with(Instant::now).elapsed() >= QUORUM_LOST_AFTER {
                    context.monitor.quorum_lost.notify_waiters();
                }
                RETRY_DELAY
            }
        };
        tokio::time::sleep(pause).await;
    }
}

/// Returns the current problems of nodes, as far as this node knows them.
pub(super) fn of_nodes(context: &Context) -> Vec<Problem> {
    let state = context.local_state();
    let view = view(context, &state);
    let own = status::report(&context.node, &context.alarms);
    let mut monitor = context.monitor.lock();
    monitor.receive(context.id(), Source::Control, own, now());
    monitor.problems(&state, &view, now())
}

/// Returns by how many milliseconds each node's clock is ahead of the median of all clocks.
pub(super) fn clock_offsets(context: &Context, state: &State) -> BTreeMap<NodeId, i64> {
    let view = view(context, state);
    context.monitor.lock().clock_offsets(state, &view, now())
}

fn view(context: &Context, state: &State) -> View {
    let members = context.consensus.members();
    let leadership = context.consensus.leadership().borrow().clone();
    let follower = |(id, matched): (&u64, &u64)| {
        let silent = members.since_last_response.get(id);
        let follower = Follower {
            silent_for: silent.map(|silent| Millis::seconds(silent.as_secs())),
            matched: *matched,
            entries_behind: members.behind(*id),
        };
        (NodeId(*id), follower)
    };
    let connected = |id: &NodeId| context.observations.is_ingress_connected(*id);
    View {
        local_node: context.id(),
        leader: leadership.leader.map(|peer| NodeId(peer.id)),
        followers: members.matched.iter().map(follower).collect(),
        ingresses: state.nodes.keys().copied().filter(connected).collect(),
        gateways: context.monitor.gateways.reports(),
        failed_routes: context.observations.route_failures().by_node(state),
    }
}
