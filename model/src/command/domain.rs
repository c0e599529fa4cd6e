//! Ensures that each custom domain belongs to only one environment.

use super::{Code, Rejection};
use crate::{
    State,
    app::environment::Environment,
    ids::{EnvironmentKey, ReleaseId, ServiceName},
    manifest::Manifest,
    team::Provider,
};

/// Rejects a manifest whose domains are not available in this environment.
///
/// A domain belongs to an environment if its active release or a release in its unfinished rollout
/// has it. A name below another environment's wildcard is no conflict: the more specific name wins.
pub(super) fn refuse_if_taken(
    state: &State,
    key: &EnvironmentKey,
    manifest: &Manifest,
) -> Result<(), Rejection> {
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
        if state.is_under_cluster_domain(domain) {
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
        if state
            .team
            .providers
            .values()
            .any(|it| names_for(state, it).contains(*domain))
        {
            let message = format!(
                "domain {domain} of service {service} includes the host of the sign-in page"
            );
            return Err(Rejection::new(Code::InUse, message)
                .hint("choose another domain; fleet sso list shows the host"));
        }
        if let Some(owner) = owner(state, Some(key), domain) {
            return Err(domain_in_use(domain, service, owner));
        }
    }
    Ok(())
}

/// An app on the host of the sign-in page could read invitations, with a service worker.
pub(super) fn check_sign_in_host(state: &State, provider: &Provider) -> Result<(), Rejection> {
    let (host, domain) = (provider.cluster_host(), &state.cluster.domain);
    let is_generated = host
        .strip_suffix(&format!(".{domain}"))
        .is_some_and(|labels| labels.contains('.'));
    if is_generated
        || names_for(state, provider)
            .iter()
            .any(|name| owner(state, None, name).is_some())
    {
        return Err(Rejection::new(
            Code::InUse,
            format!("{host} is a host of apps, which could then read sign-ins"),
        )
        .hint(format!("omit --url to use dashboard.{domain}")));
    }
    Ok(())
}

/// Returns the domains that would route the host of a sign-in page: itself and the wildcards above
/// it. No custom domain routes a host below the cluster's domain.
fn names_for(state: &State, provider: &Provider) -> Vec<String> {
    let host = provider.cluster_host();
    if host.ends_with(&format!(".{}", state.cluster.domain)) {
        return Vec::new();
    }
    let wildcards = host
        .match_indices('.')
        .map(|(at, _)| format!("*{}", &host[at..]));
    wildcards.chain([host.to_owned()]).collect()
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

/// Returns the other environment that owns a domain.
fn owner<'a>(
    state: &'a State,
    key: Option<&EnvironmentKey>,
    domain: &str,
) -> Option<&'a EnvironmentKey> {
    let has_domain = |other: &Environment| {
        let rollout = state.rollouts.get(&other.key);
        let rolling = rollout.iter().filter(|rollout| !rollout.phase.has_ended());
        let releases: Vec<&ReleaseId> = rolling
            .flat_map(|rollout| rollout.incoming.iter().chain(&rollout.outgoing))
            .chain(&other.active)
            .collect();
        state
            .loaded_in(&other.key)
            .filter(|(loaded, _)| releases.contains(&&loaded.release))
            .any(|(_, loaded)| domains(&loaded.manifest).any(|(_, name)| name == domain))
    };
    let mut all = state.environments.values();
    let owner = all.find(|other| Some(&other.key) != key && has_domain(other))?;
    Some(&owner.key)
}

fn domains(manifest: &Manifest) -> impl Iterator<Item = (&ServiceName, &String)> {
    let public = manifest
        .services
        .iter()
        .filter(|(_, service)| service.public());
    public.flat_map(|(name, service)| service.domains.iter().map(move |domain| (name, domain)))
}

impl State {
    /// Whether a host is the cluster's domain or one of its subdomains, which are reserved for
    /// generated names.
    #[must_use]
    pub fn is_under_cluster_domain(&self, domain: &str) -> bool {
        let name = domain.strip_prefix("*.").unwrap_or(domain);
        let below = name.strip_suffix(self.cluster.domain.as_str());
        below.is_some_and(|rest| rest.is_empty() || rest.ends_with('.'))
    }
}
