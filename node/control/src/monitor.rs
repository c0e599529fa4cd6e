//! Collects the status of all nodes, on every control node. `fleet_model::status` evaluates it.

mod service;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use fleet_model::{
    State,
    ids::NodeId,
    node::Role,
    status::{self as model, Follower, Problem, ProblemKind, Report, Source, View},
    time::Millis,
};

pub(super) use self::service::service;
use super::Context;
use fleet_local::{clock::Boot, status};

/// Pause after a failed quorum read.
const RETRY: Duration = Duration::from_millis(500);

/// The reports that this node has received, and its own.
#[derive(Default)]
pub(crate) struct Monitor(Mutex<model::Monitor>);

impl Monitor {
    /// The latest report of a process; `None` if it is not connected.
    pub(crate) fn report(&self, node: NodeId, source: Source) -> Option<Report> {
        self.lock().report(node, source, now())
    }

    /// The nodes whose agents report a full disk.
    pub(crate) fn full_disks(&self, state: &State) -> BTreeSet<NodeId> {
        let disk = |node| self.report(node, Source::Agent)?.disk;
        let nodes = state.nodes.keys().copied();
        nodes
            .filter(|node| disk(*node).is_some_and(model::Disk::is_full))
            .collect()
    }

    fn lock(&self) -> MutexGuard<'_, model::Monitor> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Reports to the other control nodes and checks the quorum, until dropped.
pub(super) fn run(context: Arc<Context>) -> impl Future<Output = ()> {
    // Before the task is spawned, so that `/readyz` never succeeds before the first check.
    let starting = "has not reached a quorum since it started";
    context.alarms.raise(ProblemKind::NoQuorum, starting);
    async move {
        let next = || {
            let mut report = status::report(&context.node, &context.alarms);
            // On followers too: every evaluation keeps the ages current.
            let found = problems(&context).into_iter();
            if context.consensus.leadership().borrow().is_self {
                report
                    .problems
                    .extend(found.filter(|p| p.kind.needs_leader()));
            }
            let state = context.snapshot();
            let peers = state
                .nodes_with(Role::Control)
                .filter(|node| node.id != context.id());
            let known = context.consensus.addresses();
            let peers = peers
                .filter_map(|node| known.get(&node.id.0).unwrap_or(&node.address).parse().ok());
            (report, peers.collect())
        };
        let publish = status::publish(&context.node.trust, Source::Control, next);
        tokio::join!(publish, check_quorum(&context));
    }
}

/// Knowing a leader proves nothing: it may be dead or cut off. A quorum read proves that a majority
/// responds and that this node applies the log.
async fn check_quorum(context: &Context) {
    loop {
        let pause = match context.read(false).await {
            Ok(_) => {
                context.alarms.clear(ProblemKind::NoQuorum);
                status::INTERVAL
            }
            Err(error) => {
                let detail = format!("quorum reads fail: {error}");
                context.alarms.raise(ProblemKind::NoQuorum, detail);
                RETRY
            }
        };
        tokio::time::sleep(pause).await;
    }
}

/// The current problems of the cluster, as far as this node knows.
pub(super) fn problems(context: &Context) -> Vec<Problem> {
    let state = context.snapshot();
    let view = view(context, &state);
    let own = status::report(&context.node, &context.alarms);
    let mut monitor = context.monitor.lock();
    monitor.receive(context.id(), Source::Control, own, now());
    monitor.problems(&state, &view, now())
}

/// Milliseconds by which each node's clock is ahead.
pub(super) fn clock_offsets(context: &Context, state: &State) -> BTreeMap<NodeId, i64> {
    let view = view(context, state);
    context.monitor.lock().clock_offsets(state, &view, now())
}

fn view(context: &Context, state: &State) -> View {
    let members = context.consensus.members();
    let leadership = context.consensus.leadership().borrow().clone();
    let follower = |(id, matched): (&u64, &u64)| {
        let silent = members.answered.get(id);
        let follower = Follower {
            silent: silent.map(|silent| Millis::seconds(silent.as_secs())),
            matched: *matched,
            behind: members.behind(*id),
        };
        (NodeId(*id), follower)
    };
    let connected = |id: &NodeId| matches!(context.board.ingress_facts(*id), Some((_, true)));
    View {
        own: context.id(),
        leader: leadership.leader.map(|peer| NodeId(peer.id)),
        followers: members.matched.iter().map(follower).collect(),
        ingresses: state.nodes.keys().copied().filter(connected).collect(),
    }
}

fn now() -> Millis {
    Millis(Boot::now().0)
}
