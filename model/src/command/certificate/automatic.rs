//! The certificates that are ordered for added domains and generated hosts, one for each host.

use std::sync::Arc;

use super::acme::{self, Change, NewManaged};
use crate::{
    State, Time,
    command::{Code, Detail, Rejection},
    ids::EnvironmentKey,
    route::certificates::{self, has_upload},
    state::replay::Old,
    traffic::certificate::acme::{AcmeState, Method, PUBLIC_DIRECTORY},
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
    let directory = model
        .filter(|(_, it)| !it.is_trial())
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
    let new = request(state, host, directory, model);
    create(state, new, actor)
}

/// Orders a certificate for the next generated host that needs one, and removes the unused ones.
pub(super) fn update(state: &mut State, actor: &Arc<str>) -> Result<Detail, Rejection> {
    let has_removed = remove_unused(state);
    match certificates::next_order(state) {
        Some((host, model)) => {
            let new = request(state, &host, model.directory.clone(), Some(model));
            create(state, new, actor)?;
        }
        None if has_removed => {}
        None => return Err(Rejection::stale("the list of automatic certificates")),
    }
    Ok(Detail::Done)
}

fn request(
    state: &State,
    host: &str,
    directory: Arc<str>,
    model: Option<&AcmeState>,
) -> NewManaged {
    let mut name: Arc<str> = host.replace('*', "wildcard").into();
    if name.len() > 63 || state.certificates.contains_key(&name) {
        name = format!("{name:.40}-{}", state.index).into();
    }
    NewManaged {
        name,
        directory,
        email: None,
        roots: None,
        domains: [host.to_owned()].into(),
        method: model.map(|it| it.method).unwrap_or_default(),
        dns: model.and_then(|it| it.dns.clone()),
        replace: false,
    }
}

fn create(state: &mut State, new: NewManaged, actor: &Arc<str>) -> Result<(), Rejection> {
    let name = new.name.clone();
    acme::change(state, Change::Manage(new), actor)?;
    acme::managed(state, &name)?.automatic = true;
    Ok(())
}

/// Returns whether there was any.
pub(in crate::command) fn remove_unused(state: &mut State) -> bool {
    let has_generated = !state.replays(Old::NO_GENERATED_CERTIFICATES);
    let unused = certificates::unused(state, has_generated);
    for name in &unused {
        state.certificates.remove(name);
        super::bump_route_version(state);
    }
    !unused.is_empty()
}

/// Refuses the removal of a certificate with these settings if fleet would order it again.
pub(super) fn refuse_if_needed(state: &State, removed: &AcmeState) -> Result<(), Rejection> {
    if state.replays(Old::NO_GENERATED_CERTIFICATES) {
        return Ok(());
    }
    let mut needed = certificates::uncovered(state).filter(|it| removed.domains.contains(&it.1));
    match needed.next().filter(|_| removed.automatic && certificates::authority(state).is_some()) {
        Some((EnvironmentKey { app, name }, host)) => Err(Rejection::new(
            Code::InUse,
            format!("{host} needs this certificate, and fleet would order it again"),
        )
        .hint(format!(
            "first add another certificate for it, or use plain HTTP: fleet env redirect {name} off -a {app}"
        ))),
        None => Ok(()),
    }
}
