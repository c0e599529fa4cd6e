//! Advances a move through its phases. Each step checks its own preconditions, so that no plan or
//! pass, however late, can start a second writer.

use std::collections::BTreeSet;

use fleet_wire::Wire;

use crate::{
    State,
    cluster::event,
    command::{frontend, job, resource},
    data::kept::{Doubt, Reason},
    data::mirror,
    data::moves::{Item, Move, PAUSE_DEADLINE, Phase, Space},
    data::volume::{Attachment, Directory, Kind, Volume},
    ids::{NodeId, VolumeId},
    maps::update,
    placement::{moves::VolumeGroup, volumes::ties_to_node},
    rules::moves,
    time::Millis,
};

/// After a pass as short as this, another one would not shorten the pause noticeably.
const SHORT_PASS: Millis = Millis::seconds(2);
const MAX_PASSES: u32 = 10;

/// A move fails when this many consecutive passes were interrupted.
const ATTEMPTS: u32 = 5;

#[derive(Clone, Debug, PartialEq, Eq, Wire)]
pub enum MoveStep {
    /// It is its turn, or the obstacle to its pause is gone.
    #[wire(1)]
    Copy,
    /// The leader has copied all items once more, while they were in use.
    #[wire(2)]
    Copied { took: Millis },
    /// The requests in flight have ended, or have had their time.
    #[wire(3)]
    Stop,
    #[wire(4)]
    Stopped,
    /// The final pass has verified all copies and written them to disk.
    #[wire(5)]
    Switch,
    /// The users are healthy, or else `problem` describes one that is not.
    #[wire(6)]
    Started {
        #[wire(1)]
        problem: Option<String>,
    },
    /// A pass failed, and another one may succeed.
    #[wire(7)]
    Interrupted { reason: String },
    #[wire(8)]
    Failed { reason: String },
}

/// Returns `None` if the step does not fit the state.
pub(super) fn apply(state: &mut State, mut it: Move, step: MoveStep) -> Option<()> {
    if let Some(reason) = moves::failure(state, &it).filter(|_| it.is_undecided()) {
        fail(state, it, reason);
        return Some(());
    }
    match (step, it.phase) {
        (MoveStep::Copy, Phase::Waiting) => enter(state, it, FIRST_PASS),
        (MoveStep::Copied { took }, Phase::Copying { passes, last }) => {
            it.interruptions = 0;
            let (passes, shrinks) = (passes + 1, passes == 0 || took.0 < last.0 / 4 * 3);
            match took > SHORT_PASS && shrinks && passes < MAX_PASSES {
                true => enter(state, it, Phase::Copying { passes, last: took }),
                false => pause(state, it, took),
            }
        }
        (MoveStep::Stop, Phase::Holding { .. }) => {
            stop_users(state, &it);
            enter(state, it, Phase::Stopping);
        }
        (MoveStep::Stopped, Phase::Stopping) if it.writer(state).is_none() => {
            enter(state, it, Phase::Finishing);
        }
        (MoveStep::Switch, Phase::Finishing) => match conflict(state, &it) {
            Some(reason) => fail(state, it, reason),
            None => match it.mirror {
                Some(id) => {
                    // Its node must first make the copies volumes. `complete_handover` follows.
                    let mirror = state.mirrors.get_mut(&id).filter(|it| !it.is_closing())?;
                    mirror.phase = mirror::Phase::Closing { was_current: true };
                    (mirror.failure, mirror.revision) = (None, state.index);
                    put(state, it);
                }
                None => switch(state, it),
            },
        },
        (MoveStep::Started { problem }, Phase::Starting) => {
            it.failure = it.failure.or(problem);
            end(state, it);
        }
        (MoveStep::Interrupted { .. }, Phase::Copying { .. } | Phase::Finishing)
            if it.interruptions + 1 < ATTEMPTS =>
        {
            it.interruptions += 1;
            put(state, it);
        }
        (MoveStep::Interrupted { reason } | MoveStep::Failed { reason }, _)
            if it.is_undecided() =>
        {
            fail(state, it, reason);
        }
        _ => return None,
    }
    Some(())
}

const FIRST_PASS: Phase = Phase::Copying {
    passes: 0,
    last: Millis(0),
};

/// Creates the temporary volume that receives the data of `source`.
pub(in crate::command) fn create_copy(
    state: &mut State,
    source: &Volume,
    node: NodeId,
) -> VolumeId {
    let copy = state.create_volume(&source.environment, &source.name, Kind::Temporary);
    state.request_size(copy, source.size_for_copy());
    state.bind_volume(copy, node);
    copy
}

pub(super) fn add_item(state: &mut State, it: &mut Move, source: &Volume) {
    let copy = create_copy(state, source, it.to.node);
    it.items.push(Item {
        name: source.name.clone(),
        source: source.id,
        copy,
    });
}

/// Begins the pause if nothing prevents it. `took` is the duration of the last pass.
fn pause(state: &mut State, mut it: Move, took: Millis) {
    if took.0 > PAUSE_DEADLINE.0 / 2 {
        let reason = format!("the data changes too fast: copying its changes takes {took}");
        return fail(state, it, reason);
    }
    if moves::obstacle(state, &it, state.now).is_some() {
        it.delayed_since.get_or_insert(state.now);
        return enter(state, it, Phase::Waiting);
    }
    // A deploy may have changed what the data needs.
    let before = state.clone();
    let group = VolumeGroup::of_move(&before, &it);
    let Some((group, node)) = group.zip(before.nodes.get(&it.to.node)) else {
        return;
    };
    if let Some(why) = group.refusal(node, &Space::default()) {
        let reason = format!("node {} is now among the nodes that {why}", node.name);
        return fail(state, it, reason);
    }
    if let Some(tied) = left_behind(&before, &it) {
        if it.mirror.is_some() || before.move_of(tied.id).is_some_and(Move::is_undecided) {
            return fail(state, it, now_tied_to(tied));
        }
        add_item(state, &mut it, tied);
        return enter(state, it, FIRST_PASS);
    }
    it.paused_at = Some(state.now);
    let route_version = state.reroute(&it.environment);
    enter(state, it, Phase::Holding { route_version });
}

/// Returns a volume that is not part of a move, although a service mounts it together with an item.
fn left_behind<'a>(state: &'a State, it: &Move) -> Option<&'a Volume> {
    let sources = it.volumes().filter_map(|id| state.volumes.get(&id));
    let mut tied = sources.flat_map(|source| VolumeGroup::of(state, source).volumes);
    tied.find(|volume| !it.has_source(volume.id))
}

fn now_tied_to(volume: &Volume) -> String {
    format!("a service now mounts it together with {}", volume.name)
}

fn stop_users(state: &mut State, it: &Move) {
    let why = format!("{it} is moved to node {}", it.to.name);
    let ids = Vec::from_iter(it.restarted_frontends(state).map(|frontend| frontend.id));
    frontend::stop_all(state, ids, &why);
    if let Some(key) = it.resource_key() {
        return resource::stop(state, &key, &format!("it is moved to node {}", it.to.name));
    }
    for id in it.jobs(state).map(|job| job.id).collect::<Vec<_>>() {
        job::stop(state, id, &why);
    }
}

/// Returns why the copies must not replace their sources, because of a change during the pause.
fn conflict(state: &State, it: &Move) -> Option<String> {
    if moves::is_restoring(state, it) {
        return Some("a restore has begun".to_owned());
    }
    let mut sources = it.volumes().filter_map(|id| state.volumes.get(&id));
    if let Some(volume) = sources.find(|volume| volume.is_growing()) {
        return Some(format!("volume {} is being resized", volume.name));
    }
    let writer = it.writer(state).map(|name| format!("{name} still uses it"));
    writer.or_else(|| left_behind(state, it).map(now_tied_to))
}

/// Called when the mirror of a handover is closed. Returns whether its copies have replaced the sources.
pub(in crate::command) fn complete_handover(state: &mut State, it: Move) -> bool {
    if let Some(reason) = moves::failure(state, &it).or_else(|| conflict(state, &it)) {
        fail(state, it, reason);
        return false;
    }
    switch(state, it);
    true
}

fn switch(state: &mut State, mut it: Move) {
    for item in &it.items {
        let source = state.volumes.get(&item.source).cloned();
        if let Some(source) = source
            && inherit(state, &source, item.copy).is_some()
        {
            state.volumes[&item.copy].kind = source.kind;
        }
        state.keep_volume(item.source, Reason::Moved);
        let resource = it.resource_key();
        if let Some(resource) = resource.and_then(|key| state.resources.get_mut(&key)) {
            (resource.primary.volume, resource.revision) = (Some(item.copy), state.index);
            // This reserves its CPU and memory on the new node.
            (resource.primary.node, resource.primary.port) = (Some(it.to.node), None);
        }
    }
    it.switched = true;
    start_users(state, it);
}

/// Prepares a copy to take the place of its source, and returns it.
pub(in crate::command) fn inherit(
    state: &mut State,
    source: &Volume,
    id: VolumeId,
) -> Option<Volume> {
    let copy = state.volumes.get_mut(&id)?;
    // The source may have got another name or size since the copy began.
    (copy.name, copy.created) = (source.name.clone(), source.created);
    state.request_size(id, source.size_for_copy());
    let copy = state.volumes.get(&id)?.clone();
    redirect(state, source.id, id, copy.node?);
    Some(copy)
}

/// Makes a copy a kept volume, which could replace its source.
pub(in crate::command) fn keep_copy(state: &mut State, source: VolumeId, copy: VolumeId) {
    let source = state.volumes.get(&source).cloned();
    if let Some(source) = source
        && let Some(copy) = state.volumes.remove(&copy)
    {
        let resource = state.resource_with_volume(&source);
        let resource = resource.map(|it| (it.definition.clone(), it.password.clone()));
        // With an attachment, a copy that never began is missing on its node instead of empty.
        let from = Directory {
            cluster: state.cluster.id.clone(),
            id: copy.id,
        };
        let (kind, attachment) = (
            source.kind,
            Some(Attachment {
                from,
                index: state.index,
            }),
        );
        let mut kept = state.new_kept(
            Volume {
                kind,
                attachment,
                ..copy
            },
            resource,
            Reason::Found,
        );
        kept.doubt = Some(Doubt::AbandonedMove);
        state.put_kept(kept);
    }
}

/// Lets its mirror, the snapshots in progress and the record of the last restore follow the data.
fn redirect(state: &mut State, source: VolumeId, copy: VolumeId, node: NodeId) {
    let index = state.index;
    update(&mut state.mirrors, |mirror| {
        for item in mirror.items.iter_mut().filter(|it| it.source == source) {
            (item.source, mirror.revision) = (copy, index);
        }
    });
    update(&mut state.snapshots, |snapshot| {
        let pending = snapshot.parts.iter_mut().filter(|part| part.data.is_none());
        for part in pending.filter(|part| part.source.volume == source) {
            (part.source.volume, part.source.node) = (copy, node);
        }
    });
    update(&mut state.snapshot_histories, |history| {
        update(&mut history.restored, |record| {
            if record.volume == source {
                record.volume = copy;
            }
        });
    });
}

/// Gives up a move that has not switched, and with it the rest of an evacuation.
pub(super) fn fail(state: &mut State, mut it: Move, reason: String) {
    for item in &it.items {
        let copy = state.volumes.get(&item.copy);
        if it.mirror.is_none() && copy.is_some_and(|copy| copy.kind == Kind::Temporary) {
            state.discard_volume(item.copy);
        }
    }
    // The sources get further writes, which a mirror that is closing no longer receives.
    let mirror = it.mirror.and_then(|id| state.mirrors.get_mut(&id));
    if let Some(mirror::Phase::Closing { was_current }) = mirror.map(|it| &mut it.phase) {
        *was_current = false;
    }
    let (from, evacuates) = (it.from.node, it.evacuates);
    let consequence = format!("the move of {it} of {} has failed", it.environment);
    it.failure = Some(reason);
    match it.blocks_users() {
        true => start_users(state, it),
        false => end(state, it),
    }
    if evacuates {
        let rest = state.clone();
        let rest = rest.running_moves();
        for other in rest.filter(|it| it.evacuates && it.from.node == from && it.is_undecided()) {
            let other = Move {
                evacuates: false,
                ..other.clone()
            };
            fail(state, other, consequence.clone());
        }
    }
}

/// Lets the planner place the users again.
fn start_users(state: &mut State, it: Move) {
    if !matches!(it.phase, Phase::Holding { .. }) {
        undrain_for_users(state, &it);
    }
    state.reroute(&it.environment);
    enter(state, it, Phase::Starting);
}

/// Ends the drain of each node to which a volume ties a stopped service, which could otherwise not
/// start again. After the deadline of a drain, the operator expects that service to be down.
fn undrain_for_users(state: &mut State, it: &Move) {
    let key = &it.environment;
    let services = it.restarted_services(state);
    let services = services.filter_map(|(_, loaded, name)| loaded.manifest.services.get(name));
    let volumes = services.flat_map(|service| service.volumes());
    let volumes = volumes.filter(|(name, kind)| ties_to_node(state, key, name, *kind));
    let nodes = volumes.filter_map(|(name, _)| state.named_volume(key, name)?.node);
    for id in nodes.collect::<BTreeSet<NodeId>>() {
        let (now, index) = (state.now, state.index);
        let node = state.nodes.get_mut(&id);
        if let Some(node) = node
            .filter(|node| node.draining && node.shutdown.is_none() && !node.drain_is_forced(now))
        {
            (node.draining, node.drain_until, node.revision) = (false, None, index);
            let name = node.name.clone();
            let message = format!("node {name} takes frontends again, for the services of {it}");
            let actor = crate::command::system_actor();
            state.record(&actor, None, name, event::node::undrained(message));
        }
    }
}

fn end(state: &mut State, it: Move) {
    if it.holds_requests() {
        state.reroute(&it.environment);
    }
    let (from, to, outcome) = (&it.from.name, &it.to.name, it.outcome());
    let event = match &it.failure {
        Some(reason) if !it.switched => event::volume::move_failed(reason, outcome),
        _ => {
            let pause = state.now.since(it.paused_at.unwrap_or(state.now));
            let message = format!("{outcome}; the pause took {:.1} s", pause.0 as f64 / 1e3);
            event::volume::moved(from, to, pause.0, message)
        }
    };
    let subject = it.items.first().map_or("", |item| &item.name);
    state.record_system(&it.environment, subject, event);
    enter(state, it, Phase::Ended);
}

fn enter(state: &mut State, mut it: Move, phase: Phase) {
    (it.phase, it.since) = (phase, state.now);
    put(state, it);
}

fn put(state: &mut State, mut it: Move) {
    it.revision = state.index;
    state.moves.insert(it.id, it);
}
