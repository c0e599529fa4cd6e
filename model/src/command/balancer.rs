//! Assigns the ports of the ingress to balancers.
//!
//! All environments share the ingresses, so a port that a manifest requests may be taken. The
//! balancer then gets another one, because an app must be deployable to several environments with
//! one manifest. An environment keeps a port while one of its loaded releases requests it. An
//! assigned port never changes automatically, because its clients could then reach another
//! environment.

use std::{collections::BTreeSet, ops::RangeInclusive, sync::Arc};

use fleet_wire::Wire;

use super::{Code, Detail, Rejection, settings, status::touch};
use crate::{
    State,
    cluster::event,
    ids::EnvironmentKey,
    maps::retain,
    port::{Protocol, TransportPort},
    rules::reference,
};

/// The substitutes for taken ports: above the default `frontend_ports`, and below the ephemeral
/// ports of Linux.
const SUBSTITUTES: RangeInclusive<u16> = 30_000..=32_767;

/// The defaults of `http_listen`, `https_listen`, `ssh_listen` and `frontend_ports`. The state does
/// not contain the settings of nodes. If a node uses other values, its ingress reports any
/// conflict.
const DEFAULT_TCP_LISTENERS: [u16; 3] = [80, 443, 2222];
const DEFAULT_FRONTEND_PORTS: RangeInclusive<u16> = 20_000..=29_999;

/// Makes a balancer listen on another port.
#[derive(Clone, Debug, PartialEq, Eq, Wire)]
pub struct MoveBalancerPort {
    #[wire(1)]
    pub environment: EnvironmentKey,
    /// The port on which it listens now.
    #[wire(2)]
    pub from: TransportPort,
    #[wire(3)]
    pub to: u16,
}

/// Assigns and frees ports to match the loaded releases of an environment. The caller must then
/// call `State::reroute`, so that the ingresses receive the change.
pub(super) fn assign_ports(state: &mut State, key: &EnvironmentKey) -> Result<(), Rejection> {
    let all = state.loaded_in(key);
    let all = all.flat_map(|(_, loaded)| loaded.manifest.balancer_ports());
    let requested: BTreeSet<_> = all.map(|port| port.requested).collect();
    let Some(environment) = state.environments.get_mut(key) else {
        return Ok(());
    };
    retain(&mut environment.balancer_ports, |port, _| {
        requested.contains(port)
    });
    let assigned = environment.balancer_ports.clone();
    for &port in requested
        .iter()
        .filter(|port| !assigned.contains_key(*port))
    {
        let mut number = port.number;
        if let Some(user) = user_of(state, port).or_else(|| default_user_of(port)) {
            number = substitute(state, port, &requested)?;
            let message =
                format!("port {port} is used by {user}; its balancer listens on {number}");
            let event = event::balancer::port_substituted(port, number, message);
            state.record_system(key, "balancers", event);
        }
        set_port(state, key, port, number);
    }
    Ok(())
}

fn substitute(
    state: &State,
    port: TransportPort,
    requested: &BTreeSet<TransportPort>,
) -> Result<u16, Rejection> {
    let assigned: BTreeSet<_> = assigned_ports(state).map(|(_, port)| port).collect();
    // The search starts at a varying port, so that a port that was just freed is rarely reused
    // while its old clients still connect.
    let start = (state.index % SUBSTITUTES.len() as u64) as usize;
    let mut candidates = SUBSTITUTES.skip(start).chain(SUBSTITUTES.take(start));
    let is_free = |&number: &u16| {
        let candidate = TransportPort { number, ..port };
        !assigned.contains(&candidate) && !requested.contains(&candidate)
    };
    candidates.find(is_free).ok_or_else(|| {
        let (first, last) = SUBSTITUTES.into_inner();
        let message = format!("port {port} is in use, and so are all from {first} to {last}");
        Rejection::new(Code::InUse, message).hint("choose a free port in the manifest")
    })
}

pub(super) fn move_port(
    state: &mut State,
    MoveBalancerPort {
        environment: key,
        from,
        to,
    }: MoveBalancerPort,
    actor: &Arc<str>,
) -> Result<Detail, Rejection> {
    let ports = &reference::environment(state, &key)?.balancer_ports;
    let mut all = ports.iter();
    let found =
        all.find(|(port, number)| port.protocol == from.protocol && **number == from.number);
    let Some((&requested, _)) = found else {
        let EnvironmentKey { app, name } = &key;
        let message = format!("no balancer of {name} listens on port {from}");
        return Err(Rejection::new(Code::InvalidValue, message)
            .hint(format!("list them: fleet balancers -a {app} -e {name}")));
    };
    if to == 0 {
        return Err(Rejection::new(
            Code::InvalidValue,
            "a port is a number from 1 to 65535",
        ));
    }
    if to == from.number {
        return Ok(Detail::Done);
    }
    let port = TransportPort { number: to, ..from };
    if let Some(user) = user_of(state, port) {
        let message = format!("port {port} is used by {user}");
        return Err(Rejection::new(Code::InUse, message).hint("choose another port"));
    }
    set_port(state, &key, requested, to);
    touch(state, &key);
    state.reroute(&key);
    let message = format!("the balancer on port {from} moved to {to}");
    let event = event::balancer::port_moved(from, to, message);
    settings::record(state, &key, event, actor);
    Ok(Detail::Done)
}

fn set_port(state: &mut State, key: &EnvironmentKey, requested: TransportPort, number: u16) {
    if let Some(environment) = state.environments.get_mut(key) {
        environment.balancer_ports.insert(requested, number);
    }
}

/// Returns the ports on which the ingresses listen for balancers, with their environments.
pub(crate) fn assigned_ports(
    state: &State,
) -> impl Iterator<Item = (&EnvironmentKey, TransportPort)> {
    state.environments.iter().flat_map(|(key, environment)| {
        let ports = environment.balancer_ports.iter();
        ports.map(move |(&port, &number)| (key, TransportPort { number, ..port }))
    })
}

/// Describes what is known to use a port.
fn user_of(state: &State, port: TransportPort) -> Option<String> {
    if let Some((key, _)) = assigned_ports(state).find(|(_, assigned)| *assigned == port) {
        return Some(format!("environment {} of {}", key.name, key.app));
    }
    let suffix = format!(":{}", port.number);
    let is_api = state
        .nodes
        .values()
        .any(|node| node.address.ends_with(&suffix));
    (is_api && port.protocol == Protocol::Tcp).then(|| "the API of fleet".to_owned())
}

/// Describes what uses a port on a node with the default settings.
fn default_user_of(port: TransportPort) -> Option<String> {
    let is_listener =
        port.protocol == Protocol::Tcp && DEFAULT_TCP_LISTENERS.contains(&port.number);
    (is_listener || DEFAULT_FRONTEND_PORTS.contains(&port.number)).then(|| "fleet".to_owned())
}
