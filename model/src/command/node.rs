//! Registers nodes and updates their leases. [`change`](self::change()) applies the other node
//! commands.

mod change;
mod forget;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use fleet_wire::Wire;

pub use self::change::{NodeChange, check_leave};
pub(super) use self::{change::change, forget::forget};
use super::{Code, Detail, Rejection, checks::find_node, system_actor};
use crate::{
    State, Time,
    cluster::event,
    cluster::node::{FLAP_RESET_AFTER, Facts, Lease, Node, Role, Vote},
    ids::NodeId,
    rules::mass_failure::MassFailure,
};

/// A node that requests to join.
#[derive(Clone, Debug, PartialEq, Eq, Wire)]
pub struct Registration {
    #[wire(1)]
    pub name: String,
    #[wire(2)]
    pub address: String,
    #[wire(3)]
    pub roles: BTreeSet<Role>,
    #[wire(4)]
    pub labels: BTreeMap<String, String>,
    #[wire(5)]
    pub architecture: String,
    /// Set only by the first node, which needs its id before the Raft log exists.
    #[wire(6)]
    pub id: Option<NodeId>,
}

pub(super) fn register(
    state: &mut State,
    requested: Registration,
    actor: &Arc<str>,
) -> Result<NodeId, Rejection> {
    validate(&requested)?;
    if let Some(existing) = state
        .nodes
        .values()
        .find(|node| node.name == requested.name)
    {
        return Err(Rejection::new(
            Code::AlreadyExists,
            format!(
                "a node named {:?} already exists, with id {}",
                existing.name, existing.id
            ),
        )
        .hint("give this one another name: fleetd --name NAME"));
    }
    if let Some(existing) = state
        .nodes
        .values()
        .find(|node| node.address == requested.address)
    {
        return Err(Rejection::new(
            Code::AlreadyExists,
            format!(
                "node {} already has the address {}",
                existing.name, existing.address
            ),
        )
        // "It" is the existing node, which cannot return if it has lost its data.
        .hint("remove it first if its disk is gone: fleet node remove NAME. Behind another NAT, advertise \
             another port"));
    }
    let id = match requested.id {
        // Only the first node chooses its id. Later nodes get the log index of their registration
        // as their id, so the chosen one must not be a future index.
        Some(id) if state.nodes.is_empty() && id.0 <= state.index => id,
        Some(_) => return Err(Rejection::stale("the cluster")),
        None => NodeId(state.index),
    };
    let message = format!(
        "node {} joined as {id} at {}",
        requested.name, requested.address
    );
    let event = event::node::joined(&requested.address, message);
    state.record(actor, None, requested.name.clone(), event);
    let node = Node {
        id,
        name: requested.name,
        address: requested.address,
        roles: requested.roles,
        labels: requested.labels,
        architecture: requested.architecture,
        joined: state.now,
        lease: Lease::New,
        lease_since: state.now,
        draining: false,
        drain_until: None,
        leaving: false,
        vote: Vote::Automatic,
        unreachable_since: None,
        flap_count: 0,
        returned_at: None,
        purges_paused_until: None,
        shutdown: None,
        rebooted_at: None,
        memory: None,
        layers: Vec::new(),
        facts: None,
        revision: state.index,
    };
    state.nodes.insert(id, node);
    state.postpone_rebalancing();
    Ok(id)
}

/// Checks that the name and address are printable and have no spaces.
fn validate(requested: &Registration) -> Result<(), Rejection> {
    let is_valid = |text: &str| is_printable_word(text, 253);
    let (what, text, flag) = match (is_valid(&requested.name), is_valid(&requested.address)) {
        (false, _) => ("name", &requested.name, "--name NAME"),
        (_, false) => ("address", &requested.address, "--advertise HOST:PORT"),
        (true, true) => return Ok(()),
    };
    Err(Rejection::new(
        Code::InvalidName,
        format!("{text:?} is not a valid {what} for a node"),
    )
    .hint(format!("start it with one: fleetd {flag}")))
}

/// Changes a worker's lease. The frontends of a lost worker are marked as lost.
///
/// The command is rejected unless the lease is still `from` and the node's revision is still
/// `expected_revision`. Otherwise a delayed command could mark a worker as lost that has become
/// ready since and was allowed to keep running its singletons.
pub(super) fn mark(
    state: &mut State,
    id: NodeId,
    (from, to): (Lease, Lease),
    expected_revision: u64,
) -> Result<Detail, Rejection> {
    let now = state.now;
    let node = find_node(state, id)?;
    if node.lease != from || node.revision != expected_revision {
        return Err(Rejection::stale(format_args!(
            "the lease of node {}",
            node.name
        )));
    }
    let (name, is_rebooting) = (node.name.clone(), node.is_rebooting());
    if from == Lease::Lost {
        let lost_for = now.since(node.lease_since);
        super::kept::node_returned(state, id, lost_for);
        super::protection::mirrors::node_returned(state, id);
    }
    let failure = MassFailure::of(state, now);
    edit(state, id, |node| {
        node.lease = to;
        node.lease_since = now;
        count_flap(node, from, now);
    });
    if to == Lease::Ready && from != Lease::Suspect {
        state.postpone_rebalancing();
    }
    if to == Lease::Lost {
        let ids: Vec<_> = state.frontends_on(id).map(|frontend| frontend.id).collect();
        for frontend in ids {
            super::frontend::mark_lost(state, frontend, &name);
        }
    }
    let quarantine = state.nodes.get(&id).and_then(Node::quarantined_until);
    let event = match (to, quarantine.filter(|until| *until > now)) {
        (Lease::New, _) => event::node::new(format!("node {name} is new")),
        (Lease::Ready, Some(until)) if from == Lease::Lost => event::node::ready(format!(
            "node {name} is ready; it was lost repeatedly, and gets no new \
             frontends for {}",
            until.since(now)
        )),
        (Lease::Ready, _) => event::node::ready(format!("node {name} is ready")),
        (Lease::Lost, _) if is_rebooting => event::node::shutdown(format!("node {name} is off")),
        (Lease::Suspect, _) => event::node::suspect(format!(
            "node {name} is not responding; its frontends are not replaced yet"
        )),
        (Lease::Lost, _) => event::node::lost(format!(
            "node {name} is lost; its frontends are replaced elsewhere"
        )),
    };
    state.record(&system_actor(), None, name, event);
    // Record an event if this change starts a mass failure: more than a third of the workers are
    // lost together.
    if let (None, Some(failure)) = (failure, MassFailure::of(state, now)) {
        let event = event::cluster::mass_failure(failure.to_string());
        state.record(&system_actor(), None, "workers", event);
    }
    Ok(Detail::Done)
}

/// Counts how often a lost node has returned, and resets the count after a stable period.
fn count_flap(node: &mut Node, from: Lease, now: Time) {
    match (from, node.lease) {
        (Lease::Lost, Lease::Ready) if node.shutdown.is_some() => {}
        (Lease::Lost, Lease::Ready) => {
            node.flap_count = node.flap_count.saturating_add(1);
            node.returned_at = Some(now);
        }
        (_, Lease::Lost) => {
            let was_stable = |returned: Time| now.since(returned) >= FLAP_RESET_AFTER;
            if node.returned_at.is_some_and(was_stable) {
                node.flap_count = 0;
            }
        }
        _ => {}
    }
}

/// Stores what a worker has reported about its machine.
pub(super) fn record_facts(
    state: &mut State,
    id: NodeId,
    facts: Facts,
) -> Result<Detail, Rejection> {
    find_node(state, id)?;
    edit(state, id, |node| node.facts = Some(facts));
    Ok(Detail::Done)
}

fn edit(state: &mut State, id: NodeId, edit: impl FnOnce(&mut Node)) {
    if let Some(node) = state.nodes.get_mut(&id) {
        edit(node);
        node.revision = state.index;
    }
}

/// Whether `text` is one word of printable ASCII.
fn is_printable_word(text: &str, max_len: usize) -> bool {
    (1..=max_len).contains(&text.len()) && text.bytes().all(|byte| byte.is_ascii_graphic())
}
