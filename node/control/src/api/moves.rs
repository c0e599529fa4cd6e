//! The commands, receipts and descriptions of moves of data.

use fleet_model::{
    Command, Detail, State, Time,
    command::MoveCommand,
    data::moves::{Move, Phase, Space},
    data::volume::Volume,
    ids::{EnvironmentKey, MoveId, NodeId},
    rules::moves::describe,
    status::Source,
};
use fleet_proto::v1::{self, MovePhase, WaitGoal};

use super::{instant, receipt};
use crate::context::{
    CommandOutcome, Context, observations::ObservationStore, status_reports::Monitor,
};

/// Returns the command that moves all data off a node. It must be built on the leader.
pub(super) fn evacuation(context: &Context, state: &State, node: NodeId) -> Command {
    let space = space(&context.monitor, &context.observations, state, |volume| {
        volume.node == Some(node)
    });
    Command::MoveData(MoveCommand::Evacuate { node, space })
}

/// Returns the free space of all nodes, and the size of the volumes that may move or are moving.
pub(super) fn space(
    monitor: &Monitor,
    observations: &ObservationStore,
    state: &State,
    may_move: impl Fn(&Volume) -> bool,
) -> Space {
    let free = state.nodes.keys().filter_map(|node| {
        let disk = monitor.report(*node, Source::Agent)?.disk?;
        let free = disk.free_bytes.saturating_sub(disk.reserve());
        (disk.total_bytes > 0).then_some((*node, free))
    });
    let is_moving = |volume: &Volume| state.move_of(volume.id).is_some_and(Move::is_undecided);
    let volumes = state.volumes.values();
    let volumes = volumes.filter(|volume| may_move(volume) || is_moving(volume));
    let used = volumes.filter_map(|volume| {
        let report = observations.volume(volume.id.0);
        Some((volume.id, report?.used_bytes?))
    });
    Space {
        free: free.collect(),
        used: used.collect(),
    }
}

pub(super) fn ids(outcome: &CommandOutcome) -> &[MoveId] {
    match &outcome.detail {
        Detail::Moves(ids) => ids,
        _ => &[],
    }
}

/// Returns what a client waits for after a command that has begun moves.
pub(super) fn wait_target(outcome: &CommandOutcome) -> v1::WaitTarget {
    v1::WaitTarget {
        goal: WaitGoal::Moved.into(),
        moves: ids(outcome).iter().map(|id| id.0).collect(),
        since_index: outcome.index,
        ..v1::WaitTarget::default()
    }
}

pub(super) fn receipt(outcome: &CommandOutcome, key: &EnvironmentKey) -> v1::Receipt {
    let unchanged = ids(outcome).is_empty();
    v1::Receipt {
        unchanged,
        wait: (!unchanged).then(|| wait_target(outcome)),
        ..receipt::of_environment(outcome, key)
    }
}

pub(super) fn to_api(
    observations: &ObservationStore,
    now: Time,
    state: &State,
    it: &Move,
) -> v1::DataMove {
    let percent = observations.copied_percent(it.id);
    v1::DataMove {
        text: describe(state, it, percent, now),
        ..from_state(state, it)
    }
}

/// Like [`to_api`], without the progress of the current pass.
pub(super) fn from_state(state: &State, it: &Move) -> v1::DataMove {
    let phase = match it.phase {
        Phase::Waiting => MovePhase::Waiting,
        Phase::Copying { .. } => MovePhase::Copying,
        Phase::Holding { .. } | Phase::Stopping | Phase::Finishing => MovePhase::Paused,
        Phase::Starting => MovePhase::Starting,
        Phase::Ended if it.switched => MovePhase::Complete,
        Phase::Ended => MovePhase::Failed,
    };
    v1::DataMove {
        id: it.id.0,
        app: it.environment.app.to_string(),
        environment: it.environment.name.to_string(),
        volumes: it.items.iter().map(|item| item.name.clone()).collect(),
        from: it.from.name.clone(),
        to: it.to.name.clone(),
        phase: phase.into(),
        since: Some(instant(it.since)),
        text: describe(state, it, None, state.now),
    }
}
