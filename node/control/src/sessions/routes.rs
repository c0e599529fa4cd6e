//! Derives the route table of the ingress from the state.
//!
//! The wire format calls the version of the table its `generation`.

use std::collections::BTreeMap;

use bytes::Bytes;
use fleet_model::traffic::domain::Action;
use fleet_model::{
    State,
    app::environment::Environment,
    ids::{EnvironmentKey, FrontendId, NodeId},
    network::Network,
    port::{Protocol, TransportPort},
    route,
    traffic::access::Limit,
    traffic::purge::Purge,
};
use fleet_proto::internal::{self as wire, DomainRoute};
use fleet_proto::internal::{
    Admitted, Backend, BalancerRoute, CanarySplit, EnvironmentName, EnvironmentRoutes, HostRoute,
    ReleasePool, RouteDelta, RouteLimit, RouteSettings, RouteTable, SignInRoute, backend,
};
use ring::hmac;

use crate::{certificates::KeyDecryptor, context::route_failures::listen_port};
use fleet_local::{compat, config::Settings};

pub(crate) fn full(state: &State, decryptor: &KeyDecryptor, node: &Settings) -> RouteTable {
    let environments = state.environments.keys();
    RouteTable {
        generation: state.route_version,
        environments: environments
            .filter_map(|key| routes(state, key, node))
            .collect(),
        tls: Some(decryptor.full(state)),
    }
}

/// Returns the changes since version `base` of the route table, if there are any.
pub(crate) fn delta(
    state: &State,
    base: u64,
    decryptor: &KeyDecryptor,
    node: &Settings,
) -> Option<RouteDelta> {
    if state.route_version == base {
        return None;
    }
    let changed = state
        .route_changes
        .iter()
        .filter(|(_, version)| **version > base)
        .map(|(key, _)| key);
    let (mut upsert, mut remove) = (Vec::new(), Vec::new());
    for key in changed {
        match routes(state, key, node) {
            Some(routes) => upsert.push(routes),
            None => remove.push(name(key)),
        }
    }
    Some(RouteDelta {
        base_generation: base,
        generation: state.route_version,
        upsert,
        remove,
        tls: decryptor.delta(state, base),
    })
}

/// Returns the release that a host routes to, or an empty string if it routes to both the old and
/// the new release during a promotion.
fn release_of(target: &route::Target) -> String {
    target
        .release
        .as_ref()
        .map(ToString::to_string)
        .unwrap_or_default()
}

fn routes(state: &State, key: &EnvironmentKey, node: &Settings) -> Option<EnvironmentRoutes> {
    let environment = state.environments.get(key)?;
    let route::EnvironmentRoutes {
        environment: _,
        sign_in: _,
        maintenance,
        hold,
        allowed_networks,
        request_limits,
        certificate,
        redirect,
        hosts,
        backends,
        options,
        balancers,
        domains,
    } = route::environment(state, key)?;
    let hosts = hosts.into_iter().map(|(host, target)| HostRoute {
        host,
        release: release_of(&target),
        service: target.service.to_string(),
    });
    let pools = backends.into_iter().map(|(target, backends)| {
        let options = options.get(&target).cloned().unwrap_or_default();
        pool(state, environment, &target, backends, options)
    });
    let active = environment.active.as_ref();
    Some(EnvironmentRoutes {
        app: key.app.to_string(),
        environment: key.name.to_string(),
        active_release: active.map(ToString::to_string).unwrap_or_default(),
        maintenance,
        hosts: hosts.collect(),
        sign_in: crate::auth::visitors::key(environment).map(|secret| SignInRoute {
            key: secret.into(),
            url: crate::urls::in_dashboard(state, key, node) + "/visit",
        }),
        domains: domains.into_iter().map(domain).collect(),
        pools: pools.collect(),
        purge_count: environment.purges.count,
        purges: environment.purges.recent.iter().map(purge).collect(),
        settings: Some(RouteSettings {
            hold_ms: hold.map_or(0, |hold| u32::try_from(hold.0).unwrap_or(u32::MAX)),
            ..RouteSettings::default()
        }),
        certificate,
        redirect,
        admitted: allowed_networks.as_deref().map(networks),
        requests: limit(request_limits.all),
        address_requests: limit(request_limits.per_address),
        body_bytes: request_limits.max_body_bytes.unwrap_or_default(),
        balancers: balancers.into_iter().map(balancer).collect(),
    })
}

fn pool(
    state: &State,
    environment: &Environment,
    target: &route::Target,
    backends: BTreeMap<FrontendId, route::Backend>,
    options: route::TargetOptions,
) -> ReleasePool {
    ReleasePool {
        release: release_of(target),
        service: target.service.to_string(),
        backends: backends.into_iter().map(backend).collect(),
        response_timeout_ms: options
            .timeout
            .map_or(0, |timeout| u32::try_from(timeout.0).unwrap_or(u32::MAX)),
        drain_ms: Some(u32::try_from(options.drain.0).unwrap_or(u32::MAX)),
        hold_ms: options.hold.map_or(0, |hold| hold.0 as u32),
        canary: options.canary.map(|it| CanarySplit {
            rollout: it.rollout.0,
            release: it.release.to_string(),
            percent: it.percent,
        }),
        streams_requests: options.streams_requests,
        cache: options.cache,
        sticky_key: match options.sticky {
            true => sticky_key(state, &environment.stored_key(), target),
            false => Bytes::new(),
        },
        // The client networks that each whitelist allows.
        admitted: options.whitelists.iter().map(|one| networks(one)).collect(),
    }
}

fn balancer((port, route): (TransportPort, route::BalancerRoute)) -> BalancerRoute {
    let protocol = match port.protocol {
        Protocol::Tcp => backend::Protocol::Tcp,
        Protocol::Udp => backend::Protocol::Udp,
    };
    let backend = |(id, (node, address)): (FrontendId, (NodeId, String))| Backend {
        node_id: node.0,
        private: compat::PRIVATE,
        frontend_id: id.0,
        address,
        protocol: protocol.into(),
    };
    BalancerRoute {
        name: route.name.to_string(),
        port: Some(listen_port(port)),
        pool: Some(ReleasePool {
            backends: route.backends.into_iter().map(backend).collect(),
            drain_ms: Some(u32::try_from(route.drain.0).unwrap_or(u32::MAX)),
            admitted: route.whitelists.iter().map(|one| networks(one)).collect(),
            ..ReleasePool::default()
        }),
    }
}

fn purge(purge: &Purge) -> wire::Purge {
    match purge {
        Purge::Tag(tag) => wire::Purge {
            tag: tag.to_string(),
            ..wire::Purge::default()
        },
        Purge::Url {
            host,
            path,
            is_prefix,
        } => wire::Purge {
            tag: String::new(),
            host: host.to_string(),
            path: path.to_string(),
            is_prefix: *is_prefix,
        },
    }
}

fn networks(networks: &[Network]) -> Admitted {
    Admitted {
        networks: networks.iter().map(ToString::to_string).collect(),
    }
}

/// Returns `None` if no limit is set.
fn limit(limit: Limit) -> Option<RouteLimit> {
    (limit != Limit::default()).then(|| RouteLimit {
        in_flight: limit.in_flight.unwrap_or_default(),
        per_second: limit.rate.map_or(0, |rate| rate.per_second),
        burst: limit.rate.map_or(0, |rate| rate.burst),
    })
}

fn backend((id, backend): (FrontendId, route::Backend)) -> Backend {
    let protocol = match (backend.http2, backend.tls) {
        (false, false) => backend::Protocol::Http1,
        (false, true) => backend::Protocol::Http1Tls,
        (true, false) => backend::Protocol::Http2,
        (true, true) => backend::Protocol::Http2Tls,
    };
    Backend {
        frontend_id: id.0,
        node_id: backend.node.0,
        private: compat::PRIVATE,
        address: backend.address,
        protocol: protocol.into(),
    }
}

/// Derives the key that signs the sticky cookies of a service. It comes from the hash of the
/// first operator token, has no other use, and is the same on every leader and across promotions.
fn sticky_key(state: &State, key: &EnvironmentKey, target: &route::Target) -> Bytes {
    // Only clusters in tests have no operator token. They use the cluster id instead.
    let secret = state
        .trust
        .first_operator
        .as_ref()
        .or(state.trust.operator.as_ref());
    let secret = secret.map_or(state.cluster.id.as_str(), |digest| digest.as_str());
    let secret = hmac::Key::new(hmac::HMAC_SHA256, secret.as_bytes());
    let EnvironmentKey { app, name } = key;
    let purpose = format!("ingress: sticky cookie of {app}/{name}/{}", target.service);
    Bytes::copy_from_slice(hmac::sign(&secret, purpose.as_bytes()).as_ref())
}

fn name(key: &EnvironmentKey) -> EnvironmentName {
    EnvironmentName {
        app: key.app.to_string(),
        environment: key.name.to_string(),
    }
}

fn domain(route: route::DomainRoute) -> DomainRoute {
    let common = DomainRoute {
        host: route.pattern.host,
        path: route.pattern.path,
        release: release_of(&route.target),
        service: route.target.service.to_string(),
        headers: route.domain.headers,
        compress: route.domain.compress,
        certificate: route.certificate,
        requires_https: route.requires_https,
        ..DomainRoute::default()
    };
    match route.domain.action {
        Action::Forward { strip, .. } => DomainRoute { strip, ..common },
        Action::Redirect {
            to,
            https,
            temporary,
        } => DomainRoute {
            redirect_host: to.host,
            redirect_path: to.path,
            redirect_https: https,
            redirect_temporary: temporary,
            ..common
        },
    }
}
