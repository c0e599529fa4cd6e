//! Drains, labels and removes nodes, and records their voting preference, address and reachability.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use fleet_wire::Wire;

use super::{edit, forget, is_printable_word};
use crate::{
    State,
    cluster::event,
    cluster::node::{Lease, Node, Role, Vote},
    cluster::shutdown::{Phase, Shutdown},
    command::checks::{find_node, refuse_if_used_by_jobs},
    command::{Code, Detail, Rejection, build, volume::refuse_if_node_has_volumes},
    ids::NodeId,
    placement::drain,
    rules::copies,
    time::Millis,
};

/// A change of one node.
#[derive(Clone, Debug, PartialEq, Eq, Wire)]
pub enum NodeChange {
    /// Moves its frontends to other nodes. After `deadline`, they stop even without a replacement.
    #[wire(2)]
    Drain {
        #[wire(1)]
        deadline: Option<Millis>,
    },
    #[wire(3)]
    Undrain,
    /// Sets the voting preference. The leader changes the membership as soon as that is safe.
    #[wire(4)]
    Vote(Vote),
    #[wire(5)]
    SetLabels {
        #[wire(1)]
        set: BTreeMap<String, String>,
        #[wire(2)]
        unset: BTreeSet<String>,
    },
    /// Drains the node and takes it out of the Raft membership, before its removal.
    #[wire(6)]
    Leave,
    /// Removes the node permanently. `force` also removes a suspect node that runs frontends or may
    /// be the only voter, and a node with volumes or the only copy of a build or snapshot.
    #[wire(7)]
    Remove { force: bool },
    /// A machine with this boot id used the node's identity and was rejected.
    #[wire(9)]
    Duplicate { boot: String },
    /// From the leader: the node's control process became unreachable (`true`), or responds again.
    #[wire(8)]
    Unreachable(bool),
    /// The node advertises another address.
    #[wire(10)]
    Address(String),
    /// From the planner: the shutdown of the node enters a phase, or ends.
    #[wire(11)]
    Shutdown {
        #[wire(1)]
        phase: Option<Phase>,
        #[wire(2)]
        expected_revision: u64,
    },
}

const MAX_LABELS: usize = 64;
const MAX_LABEL_BYTES: usize = 63;

pub(in crate::command) fn change(
    state: &mut State,
    id: NodeId,
    change: NodeChange,
    actor: &Arc<str>,
) -> Result<Detail, Rejection> {
    let node = find_node(state, id)?.clone();
    let event = match change {
        NodeChange::Remove { force } => return remove(state, &node, force, actor),
        NodeChange::Drain { deadline } => event::node::draining(drain(state, &node, deadline)),
        NodeChange::Undrain => event::node::undrained(undrain(state, &node)?),
        NodeChange::Vote(vote) => {
            let Some(message) = set_vote(state, &node, vote)? else {
                return Ok(Detail::Done);
            };
            event::node::vote_changed(message)
        }
        NodeChange::SetLabels { set, unset } => {
            let Some(message) = label(state, &node, set, &unset)? else {
                return Ok(Detail::Done);
            };
            event::node::labels_changed(message)
        }
        NodeChange::Address(address) if address == node.address => return Ok(Detail::Done),
        NodeChange::Address(address) => {
            event::node::address_changed(address.clone(), set_address(state, &node, address)?)
        }
        NodeChange::Shutdown {
            expected_revision, ..
        } if expected_revision != node.revision => {
            return Err(Rejection::stale("the node"));
        }
        NodeChange::Shutdown { phase, .. } => set_shutdown(state, &node, phase),
        NodeChange::Leave => event::node::leaving(leave(state, &node)?),
        NodeChange::Unreachable(true) => {
            event::node::unreachable(set_unreachable(state, &node, true)?)
        }
        NodeChange::Unreachable(false) => {
            event::node::reachable(set_unreachable(state, &node, false)?)
        }
        NodeChange::Duplicate { boot } => event::node::duplicated(format!(
            "another machine (boot {boot}) uses the identity of node {} and is refused, \
             because its disk is a copy; on that machine, run: fleet node leave --force, then fleet node join",
            node.name
        )),
    };
    state.record(actor, None, node.name, event);
    Ok(Detail::Done)
}

/// Sets the address without checking that it is unique, because two nodes can swap addresses.
fn set_address(state: &mut State, node: &Node, address: String) -> Result<String, Rejection> {
    if !is_printable_word(&address, 253) {
        let message = format!("{address:?} is not a valid node address");
        let hint = "restart the node with fleetd --advertise HOST:PORT";
        return Err(Rejection::new(Code::InvalidName, message).hint(hint));
    }
    let event = format!(
        "node {} moved from {} to {address}",
        node.name, node.address
    );
    edit(state, node.id, |node| node.address = address);
    Ok(event)
}

fn set_shutdown(state: &mut State, node: &Node, phase: Option<Phase>) -> event::Description {
    let (since, is_drained) = (state.now, node.is_drained_by_user());
    let owns_drain = phase == Some(Phase::Announced) && !is_drained;
    edit(state, node.id, |node| {
        node.rebooted_at = (node.is_rebooting() && phase.is_none()).then_some(since);
        node.draining = is_drained || owns_drain;
        node.shutdown = phase.map(|phase| Shutdown {
            phase,
            since,
            owns_drain,
        });
    });
    state.postpone_rebalancing();
    let name = &node.name;
    match phase {
        Some(Phase::Announced) => event::node::shutdown(format!("node {name} is shutting down")),
        Some(Phase::Presumed) => event::node::shutdown(format!(
            "node {name} may have shut down with the other nodes"
        )),
        Some(Phase::Overdue) => {
            event::node::lost(format!("node {name} has not returned from its shutdown"))
        }
        None => event::node::ready(format!("node {name} is running again")),
    }
}

fn drain_for_user(node: &mut Node) {
    node.draining = true;
    if let Some(shutdown) = &mut node.shutdown {
        shutdown.owns_drain = false;
    }
}

fn drain(state: &mut State, node: &Node, deadline: Option<Millis>) -> String {
    let until = deadline.map(|deadline| state.now.plus(deadline));
    edit(state, node.id, |node| {
        drain_for_user(node);
        // Keep an existing deadline if none is given, as when `node leave` follows `node drain`.
        node.drain_until = until.or(node.drain_until);
    });
    let name = &node.name;
    let limit = deadline.map_or_else(String::new, |deadline| {
        format!("; remaining frontends are stopped after {deadline}")
    });
    let remaining_data = drain::remaining(state, node.id).into_iter();
    let remaining_data = remaining_data.filter(|process| process.reason == drain::WaitReason::Data);
    let remaining_data: String = remaining_data
        .map(|process| format!("; {process}"))
        .collect();
    match state.frontends_on(node.id).count() + state.jobs.active_on(node.id).count() {
        0 => format!(
            "node {name} is drained: it has no frontends and gets no new ones{remaining_data}"
        ),
        _ => format!("node {name} is being drained{limit}{remaining_data}"),
    }
}

fn undrain(state: &mut State, node: &Node) -> Result<String, Rejection> {
    if node.leaving {
        return Err(Rejection::new(
            Code::InUse,
            format!("node {} is leaving the cluster", node.name),
        )
        .hint("join it again when it has left: fleet node join"));
    }
    edit(state, node.id, |node| {
        // A node that is shutting down takes frontends only after its return.
        let shutdown = node
            .shutdown
            .as_mut()
            .filter(|it| it.phase == Phase::Announced);
        node.draining = shutdown.is_some();
        shutdown.into_iter().for_each(|it| it.owns_drain = true);
        node.drain_until = None;
    });
    state.postpone_rebalancing();
    let reason = format!("node {} was undrained", node.name);
    crate::command::moves::fail_all(state, &reason, |it| it.evacuates && it.from.node == node.id);
    Ok(format!("node {} takes frontends again", node.name))
}

/// Returns the event message, or `None` if nothing changes.
fn set_vote(state: &mut State, node: &Node, vote: Vote) -> Result<Option<String>, Rejection> {
    let name = &node.name;
    if !node.has(Role::Control) {
        return Err(Rejection::new(
            Code::Unsupported,
            format!("node {name} does not have the role control, and only control nodes vote"),
        )
        .hint("join it again with --role control"));
    }
    if node.leaving {
        return Err(Rejection::new(
            Code::InUse,
            format!("node {name} is leaving the cluster"),
        ));
    }
    if vote == Vote::Never && others_that_may_vote(state, node) == 0 {
        return Err(Rejection::new(
            Code::InUse,
            format!("{name} is the only control node that may vote, and a cluster needs a voter"),
        )
        .hint("join another control node, or promote one: fleet node promote NODE"));
    }
    if node.vote == vote {
        return Ok(None);
    }
    edit(state, node.id, |node| node.vote = vote);
    Ok(Some(match vote {
        Vote::Automatic => format!("the cluster now decides whether node {name} votes"),
        Vote::Always => format!("node {name} is now a preferred voter"),
        Vote::Never => format!("node {name} is now a non-voting member"),
    }))
}

fn others_that_may_vote(state: &State, node: &Node) -> usize {
    let may_vote =
        |other: &&Node| other.id != node.id && !other.leaving && other.vote != Vote::Never;
    state.nodes_with(Role::Control).filter(may_vote).count()
}

/// Returns the event message, or `None` if nothing changes.
fn label(
    state: &mut State,
    node: &Node,
    set: BTreeMap<String, String>,
    unset: &BTreeSet<String>,
) -> Result<Option<String>, Rejection> {
    let is_invalid = |text: &&String| !is_printable_word(text, MAX_LABEL_BYTES);
    if let Some(invalid) = set.iter().flat_map(|(k, v)| [k, v]).find(is_invalid) {
        return Err(Rejection::new(
            Code::InvalidValue,
            format!("{invalid:?} is not a valid label key or value"),
        )
        .hint("use 1 to 63 printable characters without spaces, as in zone=a"));
    }
    let mut labels = node.labels.clone();
    labels.retain(|key, _| !unset.contains(key));
    labels.extend(set);
    if labels.len() > MAX_LABELS {
        return Err(Rejection::new(
            Code::LimitReached,
            format!("{} labels exceed the limit of {MAX_LABELS}", labels.len()),
        ));
    }
    if labels == node.labels {
        return Ok(None);
    }
    let words: Vec<String> = labels.iter().map(|(k, v)| format!("{k}={v}")).collect();
    let message = match words.is_empty() {
        true => format!("node {} now has no labels", node.name),
        false => format!("node {} now has the labels {}", node.name, words.join(" ")),
    };
    edit(state, node.id, |node| node.labels = labels);
    Ok(Some(message))
}

/// # Errors
/// If the cluster cannot do without the node.
pub fn check_leave(state: &State, id: NodeId) -> Result<(), Rejection> {
    let node = find_node(state, id)?;
    let name = &node.name;
    let is_other_member = |other: &Node| other.id != node.id && !other.leaving;
    if node.has(Role::Control) && !state.nodes_with(Role::Control).any(is_other_member) {
        return Err(Rejection::new(
            Code::InUse,
            format!("node {name} is the last control node; removing it would delete the cluster"),
        )
        .hint("to delete the cluster: fleet node leave --force"));
    }
    if node.has(Role::Control) && others_that_may_vote(state, node) == 0 {
        return Err(Rejection::new(
            Code::InUse,
            format!("{name} is the only control node that may vote, and a cluster needs a voter"),
        )
        .hint("promote another first: fleet node promote NODE"));
    }
    refuse_if_node_has_volumes(state, id)
}

fn leave(state: &mut State, node: &Node) -> Result<String, Rejection> {
    check_leave(state, node.id)?;
    edit(state, node.id, |node| {
        node.leaving = true;
        drain_for_user(node);
    });
    Ok(format!("node {} is leaving", node.name))
}

fn set_unreachable(
    state: &mut State,
    node: &Node,
    unresponsive: bool,
) -> Result<String, Rejection> {
    let name = &node.name;
    if node.unreachable_since.is_some() == unresponsive {
        return Err(Rejection::stale(format_args!(
            "the reachability of node {name}"
        )));
    }
    let now = state.now;
    edit(state, node.id, |node| {
        node.unreachable_since = unresponsive.then_some(now)
    });
    if !unresponsive {
        return Ok(format!("the control process of node {name} responds again"));
    }
    // The leader moves the vote in a separate step. This event only suggests a remedy.
    let can_take_over_vote = |other: &Node| {
        other.id != node.id
            && !other.leaving
            && other.unreachable_since.is_none()
            && other.vote != Vote::Never
    };
    let help = if state.nodes_with(Role::Control).any(can_take_over_vote) {
        "a non-voting control node takes over its vote; if there is none, join another \
         or remove this node"
    } else {
        "no other control node responds"
    };
    Ok(format!(
        "the control process of node {name} has not responded for {}; {help}",
        crate::cluster::node::UNREACHABLE_AFTER
    ))
}

/// Removes a node permanently. Its id is never reused, so its later requests are rejected
/// ([`State::was_removed`]).
fn remove(
    state: &mut State,
    node: &Node,
    force: bool,
    actor: &Arc<str>,
) -> Result<Detail, Rejection> {
    refuse_if_in_use(state, node, force)?;
    refuse_if_it_may_vote_alone(state, node, force)?;
    refuse_if_it_has_the_only_copy(state, node, force)?;
    if !force {
        refuse_if_node_has_volumes(state, node.id)?;
    }
    forget(state, &BTreeSet::from([node.id]));
    build::complete_all(state);
    let message = match node.leaving {
        true => format!("node {} left", node.name),
        false => format!("node {} was removed", node.name),
    };
    let event = event::node::removed(message);
    state.record(actor, None, node.name.clone(), event);
    Ok(Detail::Done)
}

/// Rejects the removal of a node with running frontends or jobs, unless it is lost. A suspect node
/// may return at any moment, so it needs `force`.
fn refuse_if_in_use(state: &State, node: &Node, force: bool) -> Result<(), Rejection> {
    let running = state.frontends_on(node.id).filter(|f| f.is_live()).count();
    let unresponsive = node.lease == Lease::Lost || force && node.lease == Lease::Suspect;
    if running == 0 && !unresponsive {
        refuse_if_used_by_jobs(state.jobs.active_on(node.id), "node")?;
    }
    if running == 0 || unresponsive {
        return Ok(());
    }
    let name = &node.name;
    let rejection = Rejection::new(
        Code::InUse,
        format!("{running} frontends run on node {name}"),
    );
    Err(match node.lease {
        Lease::Suspect if refuse_if_node_has_volumes(state, node.id).is_err() => {
            rejection.hint("it is not responding, but has data and may return; wait for it")
        }
        Lease::Suspect => rejection.hint(format!(
            "it is not responding but may return; if it will not: fleet node remove \
             {name} --force"
        )),
        _ if state.movable_volumes_on(node.id).next().is_some() => rejection.hint(format!(
            "move them and its data first: fleet node drain {name} --move-data"
        )),
        _ => rejection.hint(format!("move them first: fleet node drain {name} --wait")),
    })
}

/// Rejects the removal of a live node that may be the only voter. Of two control nodes only one
/// votes, and the state does not record which. After its removal, the other node would reject it
/// and nothing could be committed. `node leave` transfers the vote first.
fn refuse_if_it_may_vote_alone(state: &State, node: &Node, force: bool) -> Result<(), Rejection> {
    let may_be_alive = match node.lease {
        Lease::Ready => true,
        Lease::Suspect => !force,
        Lease::Lost => false,
        // Only workers send heartbeats. A node without that role stays `New` even if it is alive.
        Lease::New => !force && !node.has(Role::Worker),
    };
    let votes = node.has(Role::Control) && !node.leaving && node.vote != Vote::Never;
    if !may_be_alive || !votes || others_that_may_vote(state, node) >= 2 {
        return Ok(());
    }
    let name = &node.name;
    let removal_hint = match node.lease {
        Lease::Ready => "wait until it is LOST".to_owned(),
        _ => format!("fleet node remove {name} --force"),
    };
    Err(Rejection::new(
        Code::InUse,
        format!("node {name} may be the only one that votes"),
    )
    .hint(format!(
        "to transfer its vote, run on that node: fleet node leave; if it is permanently \
         lost: {removal_hint}"
    )))
}

/// Rejects the removal of a node with the only copy of a build or snapshot. It is allowed with
/// `force`, and for a lost node, from which nothing can be copied any more.
fn refuse_if_it_has_the_only_copy(
    state: &State,
    node: &Node,
    force: bool,
) -> Result<(), Rejection> {
    let mut affected = copies::only_on(state, node.id);
    let Some(first) = affected
        .next()
        .filter(|_| !force && node.lease != Lease::Lost)
    else {
        return Ok(());
    };
    let name = &node.name;
    let others = match affected.count() {
        0 => String::new(),
        more => format!(" and of {more} others"),
    };
    Err(Rejection::new(
        Code::InUse,
        format!("node {name} has the only copy of {first}{others}"),
    )
    .hint(format!(
        "other control nodes copy it as soon as they can; to lose it: fleet node remove {name} --force"
    )))
}
