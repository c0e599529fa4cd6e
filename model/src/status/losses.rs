//! What would stop if one node or one zone were lost.

use std::{
    borrow::Cow,
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, OnceLock},
};

use crate::{
    State, Time,
    cluster::node::{Lease, Node, Role},
    data::{mirror::Phase, resource::Resource, volume::Kind},
    ids::{EnvironmentKey, LoadedKey, NodeId, ServiceName},
    placement::{self, Placer},
    process::replication::Member,
    time::Millis,
};

/// Each case scans the cluster, so only the fullest nodes of a larger one are tried.
const MAX_NODES: usize = 50;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Loss {
    /// `node NAME` or `zone NAME`.
    pub of: String,
    pub effects: Vec<Effect>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Effect {
    /// `None` for the whole cluster.
    pub environment: Option<EnvironmentKey>,
    pub text: String,
    /// fleet repairs it without the lost nodes, at least up to the minimum of a service.
    pub is_temporary: bool,
    /// The user has declined a second copy.
    pub is_accepted: bool,
}

impl Effect {
    #[must_use]
    pub fn describe(&self, loss: &Loss) -> String {
        let place = self.environment.as_ref().map(|it| format!(" ({it})"));
        format!(
            "without {}, {}{}",
            loss.of,
            self.text,
            place.unwrap_or_default()
        )
    }
}

/// Returns the losses of nodes, and then those of zones, that would have an effect.
#[must_use]
pub fn all(state: &State) -> Vec<Loss> {
    let mut zones: BTreeMap<&str, BTreeSet<NodeId>> = BTreeMap::new();
    for (zone, node) in state
        .nodes
        .values()
        .filter_map(|it| Some((it.zone()?, it.id)))
    {
        zones.entry(zone).or_default().insert(node);
    }
    let zones = zones
        .iter()
        .take(MAX_NODES)
        .filter_map(|(name, nodes)| loss(state, format!("zone {name}"), nodes));
    of_nodes(state).chain(zones).collect()
}

/// Warns if a cluster of several nodes would not recover from the loss of one.
#[must_use]
pub fn note(state: &State) -> Option<String> {
    let (of, effect) = of_nodes(state)
        .take_while(|_| state.nodes.len() > 1)
        .find_map(|it| Some((it.of, it.effects.into_iter().find(|it| !it.is_temporary)?)))?;
    let details = match state.nodes.len() {
        ..3 => {
            (effect.environment).map(|it| format!("; see fleet plan -a {} -e {}", it.app, it.name))
        }
        _ => Some("; to change that: fleet cluster protect".to_owned()),
    };
    Some(format!(
        "the cluster would not survive the loss of {of}: {}{}",
        effect.text,
        details.unwrap_or_default()
    ))
}

pub fn of_nodes(state: &State) -> impl Iterator<Item = Loss> {
    let mut nodes = Vec::from_iter(state.nodes.values().filter(|it| is_up(it)));
    if nodes.len() > MAX_NODES {
        nodes.sort_by_cached_key(|it| {
            Reverse((
                it.has(Role::Control),
                state.volumes_on(it.id).count(),
                state.by_node.get(&it.id).map_or(0, |ids| ids.len()),
            ))
        });
    }
    nodes
        .into_iter()
        .take(MAX_NODES)
        .filter_map(|it| loss(state, format!("node {}", it.name), &[it.id].into()))
}

/// The result of [`of_nodes`], for as long as it holds.
#[derive(Clone, Debug, Default)]
pub(super) struct Known {
    state: State,
    at: Time,
    losses: Arc<OnceLock<Vec<Loss>>>,
}

impl Known {
    /// A change of anything but the compared maps, such as a new job, takes effect after this time. So does
    /// every change of a large cluster that would survive each loss, because it changes all the time.
    const MAX_AGE: Millis = Millis::seconds(60);

    /// Forgets the result if it is outdated.
    pub(super) fn update(&mut self, state: &State, now: Time) {
        if !self.is_of(state) || !(self.at..self.at.plus(Self::MAX_AGE)).contains(&now) {
            *self = Self {
                state: state.clone(),
                at: now,
                losses: Arc::default(),
            };
        }
    }

    pub(super) fn of_nodes(&self, state: &State) -> Cow<'_, [Loss]> {
        let simulate = || Vec::from_iter(of_nodes(state));
        match self.is_of(state) {
            true => self.losses.get_or_init(simulate).into(),
            false => simulate().into(),
        }
    }

    fn is_of(&self, state: &State) -> bool {
        let is_harmless = |it: &Loss| {
            it.effects
                .iter()
                .all(|it| it.is_temporary || it.is_accepted)
        };
        if state.nodes.len() > MAX_NODES
            && self
                .losses
                .get()
                .is_some_and(|it| it.iter().all(is_harmless))
        {
            return true;
        }
        let old = &self.state;
        old.nodes.ptr_eq(&state.nodes)
            && old.frontends.ptr_eq(&state.frontends)
            && old.loaded.ptr_eq(&state.loaded)
            && old.environments.ptr_eq(&state.environments)
            && old.resources.ptr_eq(&state.resources)
            && old.volumes.ptr_eq(&state.volumes)
            && old.mirrors.ptr_eq(&state.mirrors)
    }
}

fn is_up(node: &Node) -> bool {
    node.lease != Lease::Lost && node.unreachable_since.is_none()
}

fn loss(before: &State, of: String, lost: &BTreeSet<NodeId>) -> Option<Loss> {
    let (mut state, mut missing) = (before.clone(), BTreeMap::new());
    for id in lost {
        state.nodes.get_mut(id)?.lease = Lease::Lost;
        for frontend in before.frontends_on(*id).filter(|it| it.holds_slot()) {
            state.remove_frontend(frontend.id);
            *missing
                .entry((&frontend.loaded, &frontend.service))
                .or_default() += 1;
        }
    }
    let lasting = |environment: Option<&EnvironmentKey>, text: String| Effect {
        environment: environment.cloned(),
        text,
        is_temporary: false,
        is_accepted: false,
    };
    if !state.nodes.values().any(is_up) {
        return Some(Loss {
            of,
            effects: vec![lasting(None, "everything stops".to_owned())],
        });
    }
    let voters = || state.possible_voters();
    let has_quorum = 2 * voters().filter(|it| is_up(it)).count() > voters().count();
    let has_ingress = |state: &State| state.nodes_with(Role::Ingress).any(is_up);
    let mut effects = Vec::from_iter((!has_quorum).then(|| {
        lasting(
            None,
            "the control nodes lose their quorum, so nothing is replaced or deployed".to_owned(),
        )
    }));
    effects.extend(
        (has_ingress(before) && !has_ingress(&state))
            .then(|| lasting(None, "no ingress is left".to_owned())),
    );
    let is_lost = |node: Option<NodeId>| node.is_some_and(|it| lost.contains(&it));
    let current = before.mirrors.values().filter(|it| {
        let node = it.node(&state).filter(|it| is_up(it));
        has_quorum && it.phase == Phase::Current && node.is_some() && !it.awaits_source(before)
    });
    for item in Vec::from_iter(current).into_iter().flat_map(|it| &it.items) {
        let source = before.volumes.get(&item.source);
        if let Some(source) = source.filter(|it| is_lost(it.node)) {
            state.volumes[&item.source].node = before.volumes.get(&item.copy)?.node;
            let text = format!("{} loses its last seconds of writes", source.source_name());
            effects.push(Effect {
                is_temporary: true,
                ..lasting(Some(&source.environment), text)
            });
        }
    }
    state.update_cache();
    let mut after = Aftermath {
        before,
        state: &state,
        placer: Placer::of(&state, state.now),
        of_production: None,
        has_quorum,
        has_spare_room: false,
    };
    effects.extend(
        before
            .resources
            .values()
            .filter(|it| !it.temporary && is_lost(it.primary.node))
            .map(|it| after.resource(it)),
    );
    let shared = state
        .volumes
        .values()
        .filter(|it| it.kind == Kind::Shared && is_lost(it.node));
    effects.extend(shared.map(|it| {
        lasting(
            Some(&it.environment),
            format!("the shared volume {} is unavailable", it.name),
        )
    }));
    // The node of a mirror has reserved room for the services that follow its data.
    let (with_data, others): (Vec<_>, Vec<_>) = missing
        .into_iter()
        .filter(|((key, service), _)| needs_replacement(before, key, service))
        .partition(|((key, service), _)| {
            before.mounts_source(&key.environment, &before.loaded[*key].manifest, service)
        });
    for ((key, service), count) in with_data {
        effects.extend(after.service(key, service, count));
    }
    after.has_spare_room = after.placer.has_spare_room(&others);
    for ((key, service), count) in others {
        effects.extend(after.service(key, service, count));
    }
    effects.retain(|it| {
        it.environment
            .as_ref()
            .is_none_or(|key| before.preview(key).is_none())
    });
    (!effects.is_empty()).then_some(Loss { of, effects })
}

fn needs_replacement(state: &State, key: &LoadedKey, service: &ServiceName) -> bool {
    let environment = state.environments.get(&key.environment);
    environment.is_some_and(|it| it.active.as_ref() == Some(&key.release))
        && state.spec(key, service).is_some_and(|it| !it.agent)
}

/// The cluster without the lost nodes, and the replacements that it has placed so far.
struct Aftermath<'a> {
    before: &'a State,
    state: &'a State,
    placer: Placer<'a>,
    /// It lacks the frontends that production would displace.
    of_production: Option<Placer<'a>>,
    has_quorum: bool,
    /// The remaining frontends are known to fit, and need not be placed.
    has_spare_room: bool,
}

impl Aftermath<'_> {
    fn resource(&mut self, resource: &Resource) -> Effect {
        let (state, standby) = (self.state, &resource.replication.standby);
        let has_standby = resource.is_durable()
            && standby.outage(state).is_none()
            && super::durability::of_standby(self.before, resource).is_none();
        let (is_temporary, what) = match (self.has_quorum, has_standby, resource.primary.volume) {
            (true, true, _) => (true, "pauses until the failover to its standby"),
            (true, _, None)
                if self
                    .placer
                    .place_instance(resource, Member::Primary)
                    .is_ok() =>
            {
                (true, "starts again without its data")
            }
            (true, _, Some(_)) if resource.outage(state).is_none() => {
                match self.placer.place_instance(resource, Member::Primary) {
                    Ok(_) => (true, "is down until the failover to its mirror"),
                    Err(_) => (false, "stops, because the node of its mirror has no room"),
                }
            }
            (true, _, Some(_)) => (false, "stops, because no other node has its data"),
            _ => (false, "stops"),
        };
        Effect {
            environment: Some(resource.key.environment.clone()),
            text: format!("resource {} {what}", resource.key.name),
            is_temporary,
            is_accepted: state.refuses_copy(resource),
        }
    }

    fn service(&mut self, key: &LoadedKey, service: &ServiceName, lost: usize) -> Option<Effect> {
        let state = self.state;
        let left = state
            .group(key, service)
            .map_or(0, |it| it.live_wanted() as usize);
        let replaced = match (
            self.has_quorum,
            placement::fits_anywhere(state, key, service),
        ) {
            (false, _) => 0,
            _ if self.has_spare_room => lost,
            (_, true)
                if state
                    .nodes
                    .keys()
                    .any(|node| placement::admits(state, key, service, *node)) =>
            {
                lost
            }
            _ => (left..left + lost)
                .take_while(|count| {
                    let is_essential = *count < state.essential_count(key, service) as usize;
                    let displaces = is_essential
                        && self
                            .of_production
                            .get_or_insert_with(|| Placer::of(state, state.now).for_production())
                            .place(key, service)
                            .is_ok();
                    self.placer.place(key, service).is_ok() || displaces
                })
                .count(),
        };
        let text = match (left, replaced) {
            (0, 0) => format!("{service} stops and cannot be replaced"),
            _ if replaced < lost => format!(
                "{service} keeps only {} of {} frontends",
                left + replaced,
                left + lost
            ),
            (0, _) => format!("{service} is down until it is replaced"),
            _ => return None,
        };
        // Autoscaling may fill the cluster, and its additions are the first to give way.
        let settings = &state.environments.get(&key.environment)?.settings;
        let minimum = state.loaded.get(key)?.bounds(service, settings).min.max(1);
        Some(Effect {
            environment: Some(key.environment.clone()),
            text,
            is_temporary: replaced == lost
                || self.has_quorum && left + replaced >= minimum as usize,
            is_accepted: false,
        })
    }
}
