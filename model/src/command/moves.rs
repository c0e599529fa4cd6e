//! Begins and cancels moves. [`steps`] advances them.

mod steps;

use std::{collections::BTreeSet, sync::Arc};

use fleet_wire::Wire;

pub use self::steps::MoveStep;
pub(super) use self::steps::{complete_handover, create_copy, inherit, keep_copy};
use super::{Code, Detail, Rejection, checks::find_node};
use crate::{
    State,
    cluster::{event, node::Node},
    data::mirror::Mirror,
    data::moves::{Item, Location, Move, Phase, Space},
    data::volume::{COPY_CAPABILITY, Kind, Volume},
    ids::{EnvironmentKey, MoveId, NodeId, VolumeId},
    maps::retain,
    placement::{mirrors, moves::VolumeGroup},
    rules::{moves, reference, report::Refusal},
};

/// `name` is the name or id of a volume, or the name of a resource.
#[derive(Clone, Debug, PartialEq, Eq, Wire)]
pub enum MoveCommand {
    /// Moves a volume, and those that are tied to it. Returns [`Detail::Moves`], which is empty if
    /// the volume is on `to`.
    #[wire(1)]
    Begin {
        #[wire(1)]
        environment: EnvironmentKey,
        #[wire(2)]
        name: String,
        #[wire(3)]
        to: Option<NodeId>,
        #[wire(4)]
        space: Space,
    },
    /// Moves all data off a node, or none if some of it has no destination. Returns
    /// [`Detail::Moves`], including those that were running.
    #[wire(2)]
    Evacuate {
        #[wire(1)]
        node: NodeId,
        #[wire(2)]
        space: Space,
    },
    #[wire(3)]
    Cancel {
        #[wire(1)]
        environment: EnvironmentKey,
        #[wire(2)]
        name: String,
    },
    /// From the planner, and from the leader's task that copies the data.
    #[wire(4)]
    Step {
        #[wire(1)]
        id: MoveId,
        #[wire(2)]
        expected_revision: u64,
        #[wire(3)]
        step: MoveStep,
    },
}

pub(super) fn apply(
    state: &mut State,
    command: MoveCommand,
    actor: &Arc<str>,
) -> Result<Detail, Rejection> {
    match command {
        MoveCommand::Begin {
            environment,
            name,
            to,
            space,
        } => {
            let volume = find_volume(state, &environment, &name)?;
            let is_there = to.is_some() && volume.node == to;
            let id = volume.id;
            if is_there && !state.move_of(id).is_some_and(Move::is_undecided) {
                return Ok(Detail::Moves(Vec::new()));
            }
            Ok(Detail::Moves(vec![begin(state, id, to, &space, actor)?]))
        }
        MoveCommand::Evacuate { node, space } => evacuate(state, node, &space, actor),
        MoveCommand::Cancel { environment, name } => cancel(state, &environment, &name, actor),
        MoveCommand::Step {
            id,
            expected_revision,
            step,
        } => {
            let current = state.moves.get(&id);
            let current = current.filter(|it| it.revision == expected_revision);
            let applied = current
                .cloned()
                .and_then(|it| steps::apply(state, it, step));
            applied.ok_or_else(|| Rejection::stale("the move"))?;
            Ok(Detail::Done)
        }
    }
}

fn find_volume<'a>(
    state: &'a State,
    key: &'a EnvironmentKey,
    name: &str,
) -> Result<&'a Volume, Rejection> {
    reference::environment(state, key)?;
    let movable = || state.volumes_of(key).filter(|it| state.is_movable(it));
    let named: Vec<&Volume> = movable().filter(|volume| volume.name == name).collect();
    if let [first, second, ..] = named[..] {
        let message = format!("{name} is the name of a resource and of a volume");
        let hint = format!(
            "use its id, {} or {}; fleet volumes shows them",
            first.id, second.id
        );
        return Err(Rejection::new(Code::Ambiguous, message).hint(hint));
    }
    let by_id = || movable().find(|volume| volume.id.to_string() == name);
    if let Some(volume) = named.first().copied().or_else(by_id) {
        return Ok(volume);
    }
    let is_of_agent = |volume: &Volume| volume.kind == Kind::PerNode && volume.name == name;
    let message = if state.volumes_of(key).any(is_of_agent) {
        format!("volume {name} belongs to an agent service, which has one on each node")
    } else if state
        .volumes_of(key)
        .any(|it| it.kind == Kind::Standby && it.name == name)
    {
        format!(
            "resource {name} has a standby; it moves with fleet resources switchover, or when its node is drained"
        )
    } else if (state.visible_resources(key)).any(|it| it.key.name.as_str() == name) {
        format!("resource {name} keeps no data; it moves when its node is drained")
    } else {
        let (kind, names) = (format!("volume of {key}"), movable());
        let names = names.map(|volume| volume.name.as_str());
        return Err(Rejection::unknown(Code::UnknownVolume, &kind, name, names)
            .hint_if_none("list them: fleet volumes".to_owned()));
    };
    Err(Rejection::new(Code::Unsupported, message))
}

/// Begins the move of a volume's group, or returns the move that is already running.
fn begin(
    state: &mut State,
    volume: VolumeId,
    to: Option<NodeId>,
    space: &Space,
    actor: &Arc<str>,
) -> Result<MoveId, Rejection> {
    let before = state.clone();
    let volume = before.volumes.get(&volume);
    let volume = volume.ok_or_else(|| Rejection::stale("the volume"))?;
    let group = VolumeGroup::of(&before, volume);
    let mut moves = group.volumes.iter().filter_map(|it| before.move_of(it.id));
    if let Some(running) = moves.find(|it| it.is_undecided()) {
        return join(running, to);
    }
    let from = source_node(&before, &group)?;
    let requested = to.map(|id| find_node(&before, id)).transpose()?;
    let destination = group.choose(to, space);
    let destination = destination.map_err(|why| no_destination(&group, requested, &why))?;
    create(state, &group, (from, destination), None, actor)
}

/// Begins a move to the copies of a current mirror.
pub(super) fn begin_handover(state: &mut State, mirror: &Mirror) -> Option<()> {
    let before = state.clone();
    let sources = mirror.items.iter().map(|it| before.volumes.get(&it.source));
    let sources: Vec<_> = sources.collect::<Option<_>>()?;
    sources
        .iter()
        .all(|it| mirrors::awaits_handover(&before, it))
        .then_some(())?;
    let mut group = VolumeGroup::of(&before, sources.first()?);
    // A mirror keeps volumes that no service ties together any more.
    group.volumes = sources;
    let nodes = (mirror.source_node(&before)?, mirror.node(&before)?);
    create(state, &group, nodes, Some(mirror), &super::system_actor())
        .ok()
        .map(drop)
}

fn create(
    state: &mut State,
    group: &VolumeGroup<'_>,
    (from, destination): (&Node, &Node),
    mirror: Option<&Mirror>,
    actor: &Arc<str>,
) -> Result<MoveId, Rejection> {
    let volume = group.volumes[0];
    let location = |node: &Node| Location {
        node: node.id,
        name: node.name.clone(),
    };
    let mut new = Move {
        id: MoveId(state.take_id()),
        environment: volume.environment.clone(),
        resource: group.resource.map(|resource| resource.key.name.clone()),
        items: Vec::new(),
        from: location(from),
        to: location(destination),
        evacuates: false,
        phase: Phase::Waiting,
        since: state.now,
        delayed_since: None,
        paused_at: None,
        interruptions: 0,
        switched: false,
        failure: None,
        revision: state.index,
        mirror: mirror.map(|it| it.id),
    };
    for (position, volume) in group.volumes.iter().enumerate() {
        match mirror.and_then(|it| it.items.get(position)) {
            Some(it) => new.items.push(Item {
                name: volume.name.clone(),
                source: it.source,
                copy: it.copy,
            }),
            None => steps::add_item(state, &mut new, volume),
        }
    }
    if let Some(reason) = moves::failure(state, &new) {
        let message = format!("{new} of {} cannot move: {reason}", new.environment);
        return Err(Rejection::new(Code::NotReady, message));
    }
    remove_superseded(state, &new);
    let (from, to, id) = (&new.from.name, &new.to.name, new.id);
    let message = format!("moving {new} from node {from} to node {to}");
    let event = event::volume::moving(from, to, message);
    state.record(actor, Some(&new.environment), &volume.name, event);
    state.moves.insert(id, new);
    Ok(id)
}

fn join(running: &Move, to: Option<NodeId>) -> Result<MoveId, Rejection> {
    if to.is_none_or(|node| node == running.to.node) {
        return Ok(running.id);
    }
    let message = format!("a move of {running} to node {} is running", running.to.name);
    let EnvironmentKey { app, name } = &running.environment;
    let id = running.volumes().next().map(|id| id.0).unwrap_or_default();
    Err(Rejection::new(Code::InUse, message).hint(format!(
        "wait until it has ended, or cancel it: fleet volumes move {id} --cancel -a {app} -e {name}"
    )))
}

fn source_node<'a>(state: &'a State, group: &VolumeGroup<'_>) -> Result<&'a Node, Rejection> {
    let volume = group.volumes[0];
    let key = &volume.environment;
    if let Some(outage) = state.volume_outage(volume) {
        let message = format!("{group} of {key} cannot move: it {outage}");
        return Err(Rejection::new(Code::NoData, message).hint("a move needs both nodes"));
    }
    let Some(node) = volume.node.and_then(|id| state.nodes.get(&id)) else {
        let message = format!("{group} of {key} is not on a node yet, and has no data");
        return Err(Rejection::new(Code::NoData, message));
    };
    if !node.supports(COPY_CAPABILITY) {
        let message = format!("node {} cannot send {group}", node.name);
        return Err(Rejection::new(Code::Unsupported, message));
    }
    Ok(node)
}

fn no_destination(
    group: &VolumeGroup<'_>,
    requested: Option<&Node>,
    refusals: &[Refusal],
) -> Rejection {
    let key = &group.volumes[0].environment;
    let counted = refusals.iter().map(|it| format!("{} {}", it.nodes, it.why));
    let message = match (requested, refusals.first()) {
        (Some(node), Some(refusal)) => format!(
            "node {} cannot take {group} of {key}: it is among the nodes that {}",
            node.name, refusal.why
        ),
        (_, None) => format!("there is no other node for {group} of {key}"),
        (None, Some(_)) => format!(
            "no other node can take {group} of {key}: {}",
            counted.collect::<Vec<_>>().join(", ")
        ),
    };
    let hint = match requested {
        Some(_) => "choose another node, or omit --to",
        None => "join a worker that can take it, or change one of the others",
    };
    Rejection::new(Code::NotReady, message).hint(hint)
}

/// Bounds the history: it keeps only the last move of each volume that exists.
fn remove_superseded(state: &mut State, new: &Move) {
    for old in state.moves.clone().values().filter(|it| !it.is_running()) {
        let is_gone = |id| {
            !state
                .volumes
                .get(&id)
                .is_some_and(|it| state.is_movable(it))
        };
        if old.volumes().all(|id| new.has_source(id) || is_gone(id)) {
            state.moves.remove(&old.id);
        }
    }
}

fn evacuate(
    state: &mut State,
    node: NodeId,
    space: &Space,
    actor: &Arc<str>,
) -> Result<Detail, Rejection> {
    let reason = format!("node {} is being emptied", find_node(state, node)?.name);
    fail_all(state, &reason, |it| it.to.node == node);
    // Volumes go first. A plain process restarts with its resource, and could not do that on a
    // draining node.
    let volumes = state.movable_volumes_on(node);
    let mut volumes: Vec<_> = volumes
        .map(|it| (it.kind == Kind::Resource, it.id))
        .collect();
    volumes.sort();
    let (mut ids, first_new) = (Vec::new(), MoveId(state.next_id));
    for (_, volume) in volumes {
        let id = begin(state, volume, None, space, actor)?;
        if let Some(it) = state.moves.get_mut(&id).filter(|_| id >= first_new) {
            it.evacuates = true;
        }
        if !ids.contains(&id) {
            ids.push(id);
        }
    }
    Ok(Detail::Moves(ids))
}

fn cancel(
    state: &mut State,
    key: &EnvironmentKey,
    name: &str,
    actor: &Arc<str>,
) -> Result<Detail, Rejection> {
    let volume = find_volume(state, key, name)?;
    let Some(running) = state.move_of(volume.id).filter(|it| it.is_undecided()) else {
        let (name, node) = (&volume.name, &volume.node_name);
        let message = format!("{name} has no move that can be cancelled; it is on node {node}");
        return Err(Rejection::new(Code::NotReady, message));
    };
    let id = running.id;
    fail_all(state, &format!("cancelled by {actor}"), |it| it.id == id);
    Ok(Detail::Moves(vec![id]))
}

/// Gives up the moves that match and have not switched.
pub(super) fn fail_all(state: &mut State, reason: &str, matches: impl Fn(&Move) -> bool) {
    for id in state.moves.clone().keys() {
        let current = state.moves.get(id);
        if let Some(it) = current.filter(|it| it.is_undecided() && matches(it)) {
            steps::fail(state, it.clone(), reason.to_owned());
        }
    }
}

/// Gives up all moves after the cluster has returned to an earlier state. A move may have switched
/// in the part of the log that is lost, so its copies can have the latest writes and are kept.
pub(super) fn abandon_all(state: &mut State) {
    let before = state.clone();
    let undecided = before
        .running_moves()
        .filter(|it| it.is_undecided() && it.mirror.is_none());
    for item in undecided.flat_map(|it| &it.items) {
        keep_copy(state, item.source, item.copy);
    }
    fail_all(state, "the cluster returned to an earlier state", |_| true);
}

/// Gives up the moves from and to nodes that are being removed.
pub(super) fn forget_nodes(state: &mut State, nodes: &BTreeSet<NodeId>) {
    fail_all(state, "one of its nodes was removed", |it| {
        nodes.contains(&it.from.node) || nodes.contains(&it.to.node)
    });
}

/// Removes the moves of an environment that is being removed, which also discards their copies.
pub(super) fn forget_environment(state: &mut State, key: &EnvironmentKey) {
    fail_all(state, "its environment was destroyed", |it| {
        it.environment == *key
    });
    retain(&mut state.moves, |_, old| old.environment != *key);
}
