//! The certificates that are ordered for added domains, one for each host.

use std::{collections::BTreeSet, sync::Arc};

use super::acme::{self, Change, NewManaged};
use crate::{
    State, Time,
    command::Rejection,
    ids::EnvironmentKey,
    traffic::certificate::acme::{Method, PUBLIC_DIRECTORY},
};

/// No public authority issues certificates for these (RFC 6761, RFC 6762, RFC 8375).
const PRIVATE_SUFFIXES: [&str; 7] = [
    ".localhost",
    ".test",
    ".example",
    ".invalid",
    ".local",
    ".internal",
    ".arpa",
];

/// Orders a certificate for `host` if it has none, and repeats a failed order at once.
///
/// The authority is that of the environment's certificate, or else of the newest ordered one.
pub(in crate::command) fn order(
    state: &mut State,
    key: &EnvironmentKey,
    host: &str,
    actor: &Arc<str>,
) -> Result<(), Rejection> {
    if has_upload(state, host) {
        return Ok(());
    }
    if let Some(name) = state.order_for_host(host).map(|it| it.name.clone()) {
        let managed = acme::managed(state, &name)?;
        managed.not_before = Time::default();
        return Ok(());
    }
    let (own, is_wildcard) = (
        state
            .environments
            .get(key)
            .map(|it| &*it.settings.certificate),
        host.starts_with('*'),
    );
    let manual = state
        .acme_certificates()
        .filter(|(_, it)| !it.automatic && (!is_wildcard || it.method == Method::Dns));
    let model = manual.max_by_key(|(it, _)| (Some(&*it.name) == own, it.created));
    // Browsers do not trust the certificates of a trial.
    let directory = model
        .filter(|(_, it)| !it.directory.contains("staging"))
        .map_or(PUBLIC_DIRECTORY.into(), |(_, it)| it.directory.clone());
    // The keys of a DNS zone are used only for the environment that an admin gave them to.
    let model = model
        .filter(|(it, managed)| managed.method != Method::Dns || Some(&*it.name) == own)
        .map(|(_, it)| it);
    if is_wildcard && model.is_none()
        || *directory == *PUBLIC_DIRECTORY && PRIVATE_SUFFIXES.iter().any(|it| host.ends_with(it))
    {
        return Ok(());
    }
    let mut name: Arc<str> = host.replace('*', "wildcard").into();
    if name.len() > 63 || state.certificates.contains_key(&name) {
        name = format!("{name:.40}-{}", state.index).into();
    }
    let new = NewManaged {
        name: name.clone(),
        directory,
        email: None,
        roots: None,
        domains: [host.to_owned()].into(),
        method: model.map(|it| it.method).unwrap_or_default(),
        dns: model.and_then(|it| it.dns.clone()),
        replace: false,
    };
    acme::change(state, Change::Manage(new), actor)?;
    acme::managed(state, &name)?.automatic = true;
    Ok(())
}

/// Removes those that no domain needs, whose renewals would fail.
pub(in crate::command) fn remove_unused(state: &mut State) {
    let hosts = state.added_domains().map(|(_, it, _)| &it.host);
    let needed: BTreeSet<_> = hosts
        .flat_map(|it| {
            [
                it.clone(),
                format!("*.{}", it.split_once('.').unwrap_or_default().1),
            ]
        })
        .collect();
    let unused = state.acme_certificates().filter(|(it, managed)| {
        managed.automatic
            && (managed.domains.is_disjoint(&needed)
                || it.issued.is_none() && managed.domains.iter().all(|it| has_upload(state, it)))
            && state
                .environments_with_certificate(&it.name)
                .next()
                .is_none()
    });
    for name in Vec::from_iter(unused.map(|(it, _)| it.name.clone())) {
        state.certificates.remove(&name);
        super::bump_route_version(state);
    }
}

fn has_upload(state: &State, host: &str) -> bool {
    state.certificate_for_host(host).is_some_and(|it| {
        it.managed.is_none() && it.issued.as_ref().is_some_and(|it| it.expires > state.now)
    })
}
