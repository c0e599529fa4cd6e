//! Decides which addresses of ingresses belong in DNS, and under which names.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
};

use super::Observations;
use crate::{
    State, Time,
    cluster::node::{LOST_AFTER, Role},
    ids::NodeId,
    time::Millis,
    traffic::certificate::{Certificate, acme::Method},
};

/// A node that has just returned may fail again, and resolvers keep an address for its TTL.
const ADD_AFTER: Millis = Millis::seconds(60);

/// How long visitors can still arrive after a drain: the TTL, and the time for the change itself.
const CACHED_FOR: Millis = Millis::seconds(65);

/// The owner of an address that no ingress has any more. It stays known until it is out of DNS.
pub const NO_OWNER: NodeId = NodeId(0);

/// Whether resolvers may still have an address of a node that was drained at `drained`.
#[must_use]
pub fn may_be_cached(state: &State, node: NodeId, drained: Time, now: Time) -> bool {
    let mut owners = state
        .cluster
        .dns
        .iter()
        .flat_map(|it| it.addresses.values());
    owners.any(|it| *it == node)
        && state.nodes.get(&node).is_some_and(|it| !it.leaving)
        && now.since(drained) < CACHED_FOR
}

/// What is known about the node of an address.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Standing {
    /// It is silent, drained or removed.
    Withdrawn,
    /// It has not reported to this leader yet.
    Unknown,
    Responding,
    Stable,
}

/// Since when each ingress has reported to this leader without a gap.
#[derive(Clone, Debug, Default)]
pub struct Uptimes(BTreeMap<NodeId, Time>);

impl Uptimes {
    pub fn standings(
        &mut self,
        state: &State,
        observations: &Observations,
        addresses: &BTreeMap<String, NodeId>,
        now: Time,
    ) -> BTreeMap<IpAddr, Standing> {
        let (before, mut of_nodes) = (std::mem::take(&mut self.0), BTreeMap::new());
        for node in state.nodes_with(Role::Ingress) {
            let reports = observations.ingresses.get(&node.id).into_iter();
            let last = reports.flatten().map(|(_, it)| it.last_seen).max();
            let standing = match last {
                _ if now.since(last.unwrap_or(observations.since)) >= LOST_AFTER => continue,
                None => Standing::Unknown,
                Some(_) => {
                    let since = before.get(&node.id).map_or(now, |it| now.min(*it));
                    self.0.insert(node.id, since);
                    match now.since(since) >= ADD_AFTER {
                        true => Standing::Stable,
                        false => Standing::Responding,
                    }
                }
            };
            of_nodes.extend((!node.draining).then_some((node.id, standing)));
        }
        BTreeMap::from_iter(addresses.iter().filter_map(|(address, node)| {
            let standing = of_nodes.get(node).copied();
            Some((
                address.parse().ok()?,
                standing.unwrap_or(Standing::Withdrawn),
            ))
        }))
    }
}

/// Returns the addresses after the ingresses have reported theirs. A silent one keeps what it had.
#[must_use]
pub fn owners(
    state: &State,
    known: &BTreeMap<String, NodeId>,
    reported: impl Fn(NodeId) -> Option<Vec<IpAddr>>,
) -> BTreeMap<String, NodeId> {
    let mut all = BTreeMap::from_iter(known.keys().map(|it| (it.clone(), NO_OWNER)));
    let ingresses = Vec::from_iter(
        state
            .nodes_with(Role::Ingress)
            .map(|it| (it.id, reported(it.id))),
    );
    for (node, _) in ingresses.iter().filter(|(_, it)| it.is_none()) {
        let own = known.iter().filter(|(_, owner)| *owner == node);
        all.extend(own.map(|(address, _)| (address.clone(), *node)));
    }
    for (node, addresses) in &ingresses {
        all.extend(addresses.iter().flatten().map(|it| (it.to_string(), *node)));
    }
    all
}

/// Returns the values that a name should have, or `None` if none of its `values` is of an ingress.
/// Other values stay, and so does the last address of an ingress in each family.
#[must_use]
pub fn wanted(
    values: &BTreeSet<IpAddr>,
    standings: &BTreeMap<IpAddr, Standing>,
) -> Option<BTreeSet<IpAddr>> {
    values.iter().find(|it| standings.contains_key(it))?;
    let mut wanted = values.clone();
    for is_ipv4 in [true, false] {
        let own = || standings.iter().filter(|(it, _)| it.is_ipv4() == is_ipv4);
        let with = |standing: Standing| own().filter(move |it| *it.1 == standing).map(|it| *it.0);
        let working = |values: &BTreeSet<IpAddr>| {
            let all = own().filter(|it| values.contains(it.0) && *it.1 > Standing::Withdrawn);
            all.count()
        };
        wanted.extend(with(Standing::Stable));
        // A cached answer with one address fails if that node is the next to reboot.
        if working(&wanted) < 2 {
            wanted.extend(with(Standing::Responding));
        }
        if working(&wanted) > 0 {
            wanted.retain(|it| !with(Standing::Withdrawn).any(|withdrawn| withdrawn == *it));
        }
    }
    Some(wanted)
}

/// Returns the names whose records can point at ingresses, the cluster's wildcard first.
#[must_use]
pub fn names(state: &State) -> Vec<String> {
    let domains = state.cluster_domains();
    let generated = domains.flat_map(|it| [format!("*.{it}"), it.clone()]);
    let dashboard = crate::rules::dashboard::host(&state.cluster.domain);
    let added = state.added_domains().map(|(_, pattern, _)| &pattern.host);
    let declared = state.environments.values();
    let custom = Vec::from_iter(added.chain(declared.flat_map(|it| state.manifest_domains(it))));
    // A host may have no record of its own.
    let wildcards = custom.iter().filter_map(|it| it.split_once('.'));
    let wildcards = wildcards.filter(|(_, parent)| parent.contains('.'));
    let mut seen = BTreeSet::new();
    generated
        .chain(guards_of_all(state))
        .chain(wildcards.map(|(_, parent)| format!("*.{parent}")))
        .chain(custom.iter().map(|it| (*it).clone()))
        .chain([dashboard])
        .filter(|it| it.rsplit('.').next() != Some("localhost") && seen.insert(it.clone()))
        .collect()
}

/// Returns the [`guards`] of all certificates.
pub fn guards_of_all(state: &State) -> impl Iterator<Item = String> {
    let certificates = state.certificates.values();
    certificates.flat_map(|it| guards(state, it))
}

/// Returns the names that need address records before a DNS challenge of a certificate is published,
/// the highest first. Its record makes its parent names exist, and the cluster's wildcard does not
/// apply at or below an existing name (RFC 4592, section 2.2).
#[must_use]
pub fn guards(state: &State, certificate: &Certificate) -> Vec<String> {
    let managed = certificate.managed.as_deref();
    let hosts = managed.filter(|it| it.method == Method::Dns);
    let users = || state.environments_with_certificate(&certificate.name);
    let hosts = hosts.map(|_| state.wanted_names(certificate, users()));
    let mut all = BTreeSet::new();
    for host in hosts.iter().flatten() {
        let mut parent = host.trim_start_matches("*.");
        if !host.starts_with('*') && state.is_under_cluster_domain(host) {
            all.insert(host.clone());
        }
        while state.is_under_cluster_domain(parent)
            && !state.cluster_domains().any(|it| it == parent)
        {
            all.insert(format!("*.{parent}"));
            parent = parent.split_once('.').map_or("", |(_, rest)| rest);
        }
    }
    let mut all = Vec::from_iter(all);
    all.sort_by_key(|it| it.matches('.').count());
    all
}

#[cfg(test)]
mod tests {
    use super::{Standing::*, *};

    fn set(text: &str) -> BTreeSet<IpAddr> {
        BTreeSet::from_iter(text.split(' ').map(|it| it.parse().unwrap()))
    }

    #[test]
    fn a_node_that_has_just_returned_waits_only_if_two_others_stay() {
        for (first, expected) in [(Stable, "::1 ::2"), (Withdrawn, "::2 ::3")] {
            let standings = set("::1 ::2 ::3")
                .into_iter()
                .zip([first, Stable, Responding]);
            assert_eq!(
                wanted(&set("::1 ::2"), &standings.collect()),
                Some(set(expected))
            );
        }
    }

    #[test]
    fn foreign_values_and_the_last_address_of_each_family_stay() {
        for (standings, values, expected) in [
            (
                [Withdrawn, Stable, Stable],
                "10.0.0.1 9.9.9.9",
                Some("10.0.0.2 9.9.9.9 ::2"),
            ),
            (
                [Withdrawn, Withdrawn, Stable],
                "10.0.0.1 10.0.0.2",
                Some("10.0.0.1 10.0.0.2 ::2"),
            ),
            (
                [Stable, Stable, Withdrawn],
                "10.0.0.1 ::2",
                Some("10.0.0.1 10.0.0.2 ::2"),
            ),
            (
                [Withdrawn, Responding, Unknown],
                "10.0.0.1",
                Some("10.0.0.2"),
            ),
            (
                [Unknown, Unknown, Unknown],
                "10.0.0.1 10.0.0.2",
                Some("10.0.0.1 10.0.0.2"),
            ),
            ([Stable, Stable, Stable], "9.9.9.9", None),
        ] {
            let standings = set("10.0.0.1 10.0.0.2 ::2")
                .into_iter()
                .zip(standings)
                .collect();
            assert_eq!(
                wanted(&set(values), &standings),
                expected.map(set),
                "{values} with {standings:?}"
            );
        }
    }
}
