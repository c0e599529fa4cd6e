//! Ensures that each custom domain belongs to only one environment.

use super::{Code, Rejection};
use crate::{
    State,
    app::environment::Environment,
    ids::{EnvironmentKey, ServiceName},
    manifest::Manifest,
    rules::permission::is_protected,
    state::replay::Old,
    team::Provider,
};

/// Rejects a manifest whose domains are not available in this environment.
///
/// A domain belongs to an environment if its active release or a release in its unfinished rollout
/// has it. A name below another environment's wildcard is no conflict unless that is protected: the
/// more specific name wins.
pub(super) fn refuse_if_taken(
    state: &State,
    key: &EnvironmentKey,
    manifest: &Manifest,
) -> Result<(), Rejection> {
    if state
        .environments
        .get(key)
        .is_some_and(|it| it.rehearsed().is_some())
    {
        return Ok(());
    }
    let requested: Vec<_> = domains(manifest).collect();
    for (index, (service, domain)) in requested.iter().enumerate() {
        let duplicate = requested[..index]
            .iter()
            .find(|(_, earlier)| earlier == domain);
        if let Some((first, _)) = duplicate.filter(|(first, _)| first != service) {
            let message =
                format!("domain {domain} is used by both service {first} and service {service}");
            return Err(Rejection::new(Code::InvalidValue, message)
                .hint("give it to one of them in the manifest"));
        }
        if state.is_under_cluster_domain(domain) && state.preview(key).is_none() {
            let cluster_domain = &state.cluster.domain;
            let message = format!(
                "domain {domain} of service {service} is in {cluster_domain}, where \
                 fleet assigns the host names"
            );
            let hint = format!(
                "remove it, because each service already has a host name there, or \
                 choose one outside {cluster_domain}"
            );
            return Err(Rejection::new(Code::InvalidValue, message).hint(hint));
        }
        if is_sign_in_host(state, domain) {
            let message = format!(
                "domain {domain} of service {service} includes the host of the sign-in page"
            );
            return Err(Rejection::new(Code::InUse, message)
                .hint("choose another domain; fleet sso list shows the host"));
        }
        if let Some(owner) = owner(state, key, domain) {
            let rejection = domain_in_use(domain, service, &owner);
            return Err(match state.added_domains().any(|it| it.1.host == **domain) {
true => rejection.hint(format!("deploy without it, and then take it over: fleet domains add {domain} --move")), false => rejection, });
        }
        refuse_if_protected_receives(state, key, domain)?;
    }
    Ok(())
}

/// A deployer must not take requests from a protected environment, for which `domains add` needs its
/// admin. The hosts of previews are chosen by an admin.
fn refuse_if_protected_receives(
    state: &State,
    key: &EnvironmentKey,
    domain: &str,
) -> Result<(), Rejection> {
    let has_it = |it: &Environment| {
        it.preview.is_some()
            || state.manifest_domains(it).any(|it| it == domain)
            || it
                .domains
                .keys()
                .any(|it| it.host == domain && it.path.is_empty())
    };
    if state.replays(Old::UNPROTECTED_DOMAINS) || state.environments.get(key).is_some_and(has_it) {
        return Ok(());
    }
    let mut receivers = state.receivers_of_host(domain).into_iter();
    match receivers.find(|it| it != key && is_protected(state, &it.into())) {
        None => Ok(()),
        Some(other) => Err(Rejection::new(
            Code::Protected,
            format!("the requests for {domain} go to {other}, which is protected"),
        )
        .hint(format!(
            "deploy without this domain; an admin of both can then add it: fleet domains add '{domain}' -a {} -e {}",
            key.app, key.name
        ))),
    }
}

/// An app on the host of the sign-in page could read invitations, with a service worker.
pub(super) fn check_sign_in_host(state: &State, provider: &Provider) -> Result<(), Rejection> {
    let (host, domain) = (provider.cluster_host(), &state.cluster.domain);
    let is_generated = host
        .strip_suffix(&format!(".{domain}"))
        .is_some_and(|labels| labels.contains('.'));
    if is_generated || !state.receivers_of_host(host).is_empty() {
        return Err(Rejection::new(
            Code::InUse,
            format!("{host} is a host of apps, which could then read sign-ins"),
        )
        .hint(format!("omit --url to use dashboard.{domain}")));
    }
    Ok(())
}

fn domain_in_use(domain: &str, service: &ServiceName, owner: &EnvironmentKey) -> Rejection {
    let EnvironmentKey { app, name } = owner;
    Rejection::new(
        Code::InUse,
        format!("domain {domain} of service {service} belongs to environment {name} of {app}"),
    )
    .hint(format!(
        "write ${{DOMAIN}} in the manifest and set it to another in each environment, or free it: \
         fleet env deactivate {name} -a {app}"
    ))
}

/// Returns another environment that has a domain. One that is in the environment's manifest already
/// may have been shared or moved since, with the rights on both.
fn owner(state: &State, key: &EnvironmentKey, domain: &str) -> Option<EnvironmentKey> {
    let users = state.users_of_host(domain);
    let is_shared = users.contains(key) && state.added_domains().any(|it| it.1.host == domain);
    users.into_iter().find(|it| it != key && !is_shared)
}

/// Whether a domain would route the host of a sign-in page.
pub(super) fn is_sign_in_host(state: &State, domain: &str) -> bool {
    let hosts = state.team.providers.values().map(Provider::cluster_host);
    let mut routing = hosts.flat_map(|host| state.domains_routing(host));
    routing.any(|name| name == domain)
}

/// Rejects a manifest without a service that an added domain leads to.
pub(super) fn refuse_if_unrouted(
    state: &State,
    environment: &Environment,
    manifest: &Manifest,
) -> Result<(), Rejection> {
    let EnvironmentKey { app, name } = &environment.key;
    for (service, _) in crate::route::public_services(state, &environment.key)
        .filter(|(it, _)| manifest.services.get(*it).is_none_or(|it| !it.public()))
    {
        if let Some((pattern, _)) = environment
            .domains
            .iter()
            .find(|(_, it)| it.service() == Some(service))
        {
            return Err(Rejection::new(Code::InUse, format!("{pattern} leads to {service}, which is not a public service of this release")).hint(format!("keep it until the domain has another --service, or: fleet domains remove '{pattern}' -a {app} -e {name}")));
        }
    }
    Ok(())
}

fn domains(manifest: &Manifest) -> impl Iterator<Item = (&ServiceName, &String)> {
    let public = manifest
        .services
        .iter()
        .filter(|(_, service)| service.public());
    public.flat_map(|(name, service)| service.domains.iter().map(move |domain| (name, domain)))
}
