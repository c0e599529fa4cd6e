//! The routes of balancers.

use std::collections::BTreeMap;

use crate::{
    State,
    app::environment::{Environment, Loaded, LoadedStatus},
    ids::{BalancerName, FrontendId, LoadedKey, NodeId},
    manifest::BalancerPort,
    network::{Network, whitelist},
    port::TransportPort,
    rollout::canary,
    rollout::standby,
    time::Millis,
};

/// Where the connections to one port of the ingress go.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BalancerRoute {
    pub name: BalancerName,
    /// The node of each routable frontend, and the address of its target port.
    pub backends: BTreeMap<FrontendId, (NodeId, String)>,
    /// How long a connection may continue after its frontend has left `backends`.
    pub drain: Millis,
    /// The whitelists of the balancer and of its service. A client must match each of these and the
    /// environment's whitelist.
    pub whitelists: Vec<Vec<Network>>,
}

/// Returns the routes by the port on which the ingress listens.
///
/// A port is forwarded to the active release, and during a promotion to the old and the new
/// release. The whitelists of both then apply. The ports of other loaded releases are open but have
/// no backends, so that a port that cannot be opened is reported before the release gets traffic.
pub(super) fn routes(
    state: &State,
    environment: &Environment,
) -> BTreeMap<TransportPort, BalancerRoute> {
    let mut routes = BTreeMap::new();
    if environment.balancer_ports.is_empty() {
        return routes;
    }
    let promotion = state.promotion_sharing_traffic(&environment.key);
    let is_active = |key: &LoadedKey| environment.active.as_ref() == Some(&key.release);
    let is_sharing =
        |key: &LoadedKey| promotion.is_some_and(|rollout| rollout.is_promoting(&key.release));
    let is_incoming =
        |key: &LoadedKey| promotion.is_some_and(|r| r.incoming.as_ref() == Some(&key.release));
    let releases = state.loaded_in(&environment.key);
    let releases = releases.filter(|(_, loaded)| loaded.status != LoadedStatus::Unloading);
    let mut releases: Vec<_> = releases.collect();
    // The first release with a port determines the name and drain time of that port's route.
    releases.sort_by_key(|(key, _)| (!is_incoming(key), !is_sharing(key), !is_active(key)));
    for (key, loaded) in releases {
        for port in loaded.manifest.balancer_ports() {
            let name = &port.balancer.service;
            let listen = environment.listen_port(port.requested);
            let (Some(listen), Some(service)) = (listen, loaded.manifest.services.get(name)) else {
                continue;
            };
            let route = routes.entry(listen).or_insert_with(|| BalancerRoute {
                name: port.name.clone(),
                backends: BTreeMap::new(),
                drain: service.drain.unwrap_or(environment.settings.drain),
                whitelists: Vec::new(),
            });
            if !is_active(key) && !is_sharing(key) {
                continue;
            }
            let lists = [&port.balancer.whitelist, &service.whitelist];
            route
                .whitelists
                .extend(lists.into_iter().filter_map(|texts| whitelist(texts)));
            // Old frontends that are kept only for a fast rollback (on standby) get no connections.
            let is_on_standby = is_sharing(key) && standby::is_bypassed(state, key, name);
            if !is_on_standby
                && !canary::is_on_trial(state, key, name)
                && !state.held_services(key, loaded).contains(name)
            {
                route.backends.extend(backends(state, key, loaded, port));
            }
        }
    }
    routes
}

fn backends<'a>(
    state: &'a State,
    key: &LoadedKey,
    loaded: &'a Loaded,
    port: BalancerPort<'a>,
) -> impl Iterator<Item = (FrontendId, (NodeId, String))> + use<'a> {
    let name = &port.balancer.service;
    let service = loaded.manifest.services.get(name);
    let frontends = state.routed_frontends(key);
    frontends
        .filter(move |frontend| frontend.service == *name)
        .filter_map(move |frontend| {
            let address = frontend.address_of(service?, port.target)?;
            Some((frontend.id, (frontend.node, address.to_owned())))
        })
}
