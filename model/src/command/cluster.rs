//! Initialises the cluster and changes its global settings.

use std::sync::Arc;

use super::{Code, Detail, Rejection, system_actor};
use crate::{State, cluster::event, state::Cluster};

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
        private_from: state.cluster.private_from,
        ..Cluster::default()
    };
    // Update all routes, because the domain is part of every generated host name.
    for environment in state.environments.clone().keys() {
        state.reroute(environment);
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
