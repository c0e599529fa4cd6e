//! Initialises the cluster and changes its global settings.
//!
//! The format level is raised once all control nodes support the new one.

use std::{collections::BTreeSet, sync::Arc};

use super::{Code, Detail, Rejection, system_actor};
use crate::{
    State,
    cluster::{event, format::FormatLevel, node::Role},
    ids::NodeId,
    state::Cluster,
};

pub(super) fn init(
    state: &mut State,
    id: String,
    name: String,
    domain: String,
) -> Result<Detail, Rejection> {
    if !state.cluster.id.is_empty() {
        return Err(Rejection::new(
            Code::AlreadyInitialised,
            format!("this is already cluster {}", state.cluster.id),
        ));
    }
    let event = event::cluster::created(format!("cluster {name} made"));
    state.record(&system_actor(), None, name.clone(), event);
    state.cluster = Cluster {
        id,
        name,
        domain,
        created: state.now,
        ..Cluster::default()
    };
    // Update all routes, because the domain is part of every generated host name.
    let environments: Vec<_> = state.environments.keys().cloned().collect();
    for environment in &environments {
        state.reroute(environment);
    }
    Ok(Detail::Done)
}

/// `confirmed` lists the nodes that support `level`. It must include every current control node.
pub(super) fn raise_format_level(
    state: &mut State,
    level: FormatLevel,
    confirmed: &BTreeSet<NodeId>,
    actor: &Arc<str>,
) -> Result<Detail, Rejection> {
    if level <= state.format {
        return Ok(Detail::Done);
    }
    if state
        .nodes_with(Role::Control)
        .any(|node| !confirmed.contains(&node.id))
    {
        return Err(Rejection::stale("the set of control nodes"));
    }
    let before = std::mem::replace(&mut state.format, level);
    state.format_since = state.index;
    if before == FormatLevel::V1 {
        super::base::discard_known_failures(state);
    }
    // Record no upgrade event for a new cluster, whose level is set before its first node
    // registers.
    if !state.nodes.is_empty() {
        let message = format!(
            "format level raised to {level}; older versions can no longer run control nodes"
        );
        let event = event::cluster::format_raised(level, message);
        state.record(actor, None, "format level", event);
    }
    Ok(Detail::Done)
}

/// The highest rate that a user can set for rebalancing, which moves frontends to nodes that joined
/// or returned. A higher one is probably a typo.
const MAX_MOVES_PER_MINUTE: u32 = 600;

pub(super) fn set_rebalance_rate(
    state: &mut State,
    per_minute: u32,
    actor: &Arc<str>,
) -> Result<Detail, Rejection> {
    if per_minute > MAX_MOVES_PER_MINUTE {
        return Err(Rejection::new(
            Code::InvalidValue,
            format!("{per_minute} moves per minute exceed the limit of {MAX_MOVES_PER_MINUTE}"),
        )
        .hint("0 turns rebalancing off"));
    }
    state.balance.per_minute = per_minute;
    let message = match per_minute {
        0 => "rebalancing is turned off".to_owned(),
        moves => format!("rebalancing moves at most {moves} frontends per minute"),
    };
    let name = state.cluster.name.clone();
    let event = event::cluster::rebalancing_changed(per_minute, message);
    state.record(actor, None, name, event);
    Ok(Detail::Done)
}
