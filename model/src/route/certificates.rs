//! Which certificate serves a generated host, and which hosts need one of their own.
//!
//! A generated host outside previews gets a certificate like an added domain.

use std::{collections::BTreeSet, sync::Arc};

use super::{endpoint, public_host};
use crate::{
    State,
    app::environment::Environment,
    builtin::SELF_SIGNED,
    ids::{EnvironmentKey, ServiceName},
    manifest::{Service, check},
    time::Millis,
    traffic::certificate::{
        Certificate, MAX_CERTIFICATES,
        acme::{AcmeState, Method, WEEK, WEEKLY_LIMIT},
    },
};

/// The certificate of a generated host.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Status<'a> {
    Issued,
    /// It is being ordered, or will be as soon as the release is loaded.
    Pending,
    /// The last order has failed with this error.
    Failed(&'a str),
    /// See [`has_room`].
    Postponed,
}

/// Returns `None` for another host, and if fleet gets no certificate for it.
#[must_use]
pub fn status<'a>(state: &'a State, environment: &Environment, host: &str) -> Option<Status<'a>> {
    let (service, _) = host.split_once('.')?;
    let is_generated = endpoint(state, environment, &ServiceName::parse(service).ok()?) == host;
    if !is_generated || !wants_https(environment) || check::domain(host).is_err() {
        return None;
    }
    if state.certificate_for_host(host).is_some() {
        return Some(Status::Issued);
    }
    Some(match state.order_for_host(host) {
        Some(certificate) => match certificate.managed.as_deref()? {
            managed if managed.failures > 0 => Status::Failed(&managed.problem),
            _ => Status::Pending,
        },
        None if has_room(state, authority(state)?) => Status::Pending,
        None => Status::Postponed,
    })
}

/// Returns the certificate of a host that is not an added domain, unless it is self-signed.
#[must_use]
pub fn of_host<'a>(
    state: &'a State,
    environment: &Environment,
    host: &str,
) -> Option<&'a Certificate> {
    let is_generated = || generated_hosts(state, environment).contains(host);
    of_environment(state, environment, host)
        .or_else(|| state.certificate_for_host(host).filter(|_| is_generated()))
}

/// Returns the certificate of the environment if it covers `host`.
pub(super) fn of_environment<'a>(
    state: &'a State,
    environment: &Environment,
    host: &str,
) -> Option<&'a Certificate> {
    let own = state.certificates.get(state.certificate_of(environment))?;
    (*own.name != *SELF_SIGNED && own.issued.as_ref()?.covers(host)).then_some(own)
}

/// Returns the environments that have chosen a certificate, or have a host that it serves.
#[must_use]
pub fn environments_of<'a>(
    state: &'a State,
    certificate: &Certificate,
) -> BTreeSet<&'a EnvironmentKey> {
    let covers = |host: &str| (certificate.issued.as_ref()).is_some_and(|it| it.covers(host));
    let is_it = |other: Option<&Certificate>| other.is_some_and(|it| it.name == certificate.name);
    let uses_it = |environment: &&Environment| {
        let mut added = environment.domains.keys().map(|it| &it.host);
        *environment.settings.certificate == *certificate.name
            || added.any(|it| covers(it) && is_it(state.certificate_for_host(it)))
            || (generated_hosts(state, environment).iter())
                .any(|it| covers(it) && is_it(of_host(state, environment, it)))
    };
    let all = state.environments.values();
    all.filter(uses_it).map(|it| &it.key).collect()
}

/// Returns the generated hosts that can have a certificate of their own, also with the former names
/// of the app and the cluster.
pub(crate) fn generated_hosts(state: &State, environment: &Environment) -> BTreeSet<String> {
    if !is_included(environment) {
        return BTreeSet::new();
    }
    let suffixes = state.host_suffixes(&environment.key);
    loaded_services(state, environment)
        .flat_map(|(name, _)| suffixes.iter().map(move |it| format!("{name}.{it}")))
        .collect()
}

/// Returns the generated hosts that are the URL of their service, and that no certificate or order
/// names.
pub(crate) fn uncovered(state: &State) -> impl Iterator<Item = (&EnvironmentKey, String)> {
    let provided = state.certificates.values();
    let names = provided
        .filter(|it| *it.name != *SELF_SIGNED)
        .flat_map(|it| {
            let ordered = it.managed.iter().flat_map(|it| &it.domains);
            ordered.chain(it.issued.iter().flat_map(|it| &it.names))
        });
    let names = BTreeSet::from_iter(names);
    let environments = state.environments.values();
    let hosts = environments
        .filter(|it| wants_https(it) && !it.destroying)
        .flat_map(move |environment| {
            loaded_services(state, environment).filter_map(move |(name, service)| {
                let host = endpoint(state, environment, name);
                let is_url = public_host(state, environment, name, service) == host;
                let is_added = environment.domains.keys().any(|it| it.host == host);
                (is_url && !is_added).then_some((&environment.key, host))
            })
        });
    hosts.filter(move |(_, host)| {
        !names.contains(host) && !names.contains(&wildcard_of(host)) && check::domain(host).is_ok()
    })
}

/// Returns the next host to order a certificate for, and the settings to copy.
pub(crate) fn next_order(state: &State) -> Option<(String, &AcmeState)> {
    let authority = authority(state).filter(|it| has_room(state, it))?;
    uncovered(state).next().map(|(_, host)| (host, authority))
}

/// Returns the settings of a certificate that was issued for a host below the cluster's domain, such as
/// that of the dashboard. It proves that the terms are accepted and that the authority reaches the
/// ingresses, so a private cluster gets no orders that can only fail.
pub(crate) fn authority(state: &State) -> Option<&AcmeState> {
    let proven = state.acme_certificates().filter(|(it, managed)| {
        it.issued_by_acme().is_some()
            && managed.method != Method::Dns
            && !managed.is_trial()
            && (managed.domains.iter()).any(|it| state.is_under_cluster_domain(it))
    });
    let newest = proven.max_by_key(|(it, managed)| (!managed.automatic, it.created));
    newest.map(|(_, managed)| managed)
}

/// Generated hosts take at most half of each limit. The rest is left for the domains that users add.
fn has_room(state: &State, authority: &AcmeState) -> bool {
    let all = state.acme_certificates();
    let recent = all
        .filter(|(it, managed)| managed.directory == authority.directory && age(state, it) < WEEK);
    recent.count() < WEEKLY_LIMIT / 2 && state.certificates.len() < MAX_CERTIFICATES / 2
}

/// Returns the automatic certificates that no host needs, and whose renewals would fail.
/// `has_generated` is whether generated hosts count.
pub(crate) fn unused(state: &State, has_generated: bool) -> Vec<Arc<str>> {
    let automatic = Vec::from_iter(state.acme_certificates().filter(|(_, it)| it.automatic));
    if automatic.is_empty() {
        return Vec::new();
    }
    let added = state.added_domains().map(|(_, it, _)| it.host.clone());
    let environments = state.environments.values().filter(|_| has_generated);
    let hosts = added.chain(environments.flat_map(|it| generated_hosts(state, it)));
    let needed = BTreeSet::from_iter(hosts.flat_map(|it| [wildcard_of(&it), it]));
    let unused = automatic.into_iter().filter(|(it, managed)| {
        let mut domains = managed.domains.iter();
        let is_needed = !managed.domains.is_disjoint(&needed);
        let is_kept = match it.issued {
            None => is_needed && !domains.all(|it| has_upload(state, it)),
            // It still counts towards the weekly limit, and a new environment of that name needs no order.
            Some(_) => {
                is_needed
                    || has_generated
                        && age(state, it) < WEEK
                        && domains.any(|it| state.is_under_cluster_domain(it))
            }
        };
        !is_kept
            && state
                .environments_with_certificate(&it.name)
                .next()
                .is_none()
    });
    unused.map(|(it, _)| it.name.clone()).collect()
}

/// Whether a valid certificate that a user has uploaded serves `host`.
pub(crate) fn has_upload(state: &State, host: &str) -> bool {
    state.certificate_for_host(host).is_some_and(|it| {
        it.managed.is_none() && it.issued.as_ref().is_some_and(|it| it.expires > state.now)
    })
}

/// Previews are too many for the limits of an authority, and have a wildcard instead.
fn is_included(environment: &Environment) -> bool {
    environment.preview.is_none()
}

fn wants_https(environment: &Environment) -> bool {
    is_included(environment) && environment.settings.redirect
}

/// It includes releases that are not active yet, so that an order runs during the first deploy.
fn loaded_services<'a>(
    state: &'a State,
    environment: &'a Environment,
) -> impl Iterator<Item = (&'a ServiceName, &'a Service)> {
    let loaded = state.loaded_in(&environment.key);
    let services = loaded.flat_map(|(_, it)| &it.manifest.services);
    services.filter(|(_, it)| it.public())
}

fn wildcard_of(host: &str) -> String {
    format!("*.{}", host.split_once('.').unwrap_or_default().1)
}

fn age(state: &State, certificate: &Certificate) -> Millis {
    state.now.since(certificate.created)
}
