//! What users must know after a change of domains or names.

pub mod limits;

use crate::traffic::certificate::{Certificate, acme::Method};
use crate::{
    State,
    app::environment::Environment,
    ids::EnvironmentKey,
    manifest::Manifest,
    plan::addresses,
    route::{
        self,
        certificates::{self, Status},
    },
    rules::dashboard,
    traffic::domain::{Action, Domain, Pattern},
};

#[must_use]
pub fn after_adding(
    before: &State,
    state: &State,
    key: &EnvironmentKey,
    pattern: &Pattern,
    wants_certificate: bool,
) -> Vec<String> {
    let (host, mut warnings) = (&pattern.host, Vec::new());
    let options = |state: &State| {
        state
            .added_domains()
            .find(|it| it.1 == pattern)
            .map(|it| options(it.2))
            .unwrap_or_default()
    };
    let (mut dropped, kept) = (options(before), options(state));
    dropped.retain(|it| !kept.contains(it));
    if !dropped.is_empty() {
        warnings.push(format!(
            "options that were not given again are removed: {}",
            dropped.join(", ")
        ));
    }
    if wants_certificate
        && !host.ends_with(".localhost")
        && state
            .certificate_for_host(host)
            .or(state.order_for_host(host))
            .is_none()
    {
        warnings.push(match host.starts_with('*') {
            true => format!("a wildcard has no certificate until an admin runs: fleet cert add NAME --acme --challenge dns-01 --domain '{host}'"),
            false => format!("no public authority issues a certificate for {host}; add one with fleet cert add"),
        });
    }
    warnings.extend(limits::certificate_warning(state, host));
    for other in state
        .environments
        .values()
        .filter(|it| it.key != *key && pattern.path.is_empty())
    {
        if state.manifest_domains(other).any(|it| it == host) {
            warnings.push(format!(
                "{host} in the manifest of {} has no effect now; remove it there",
                other.key
            ));
        }
    }
    let others = state
        .added_domains()
        .filter(|it| it.0 != key && it.1.host == *host && pattern.includes(it.1));
    warnings.extend(others.map(|(other, it, _)| {
        format!("{it} stays with {other}; to move it too, add it with --move")
    }));
    warnings
}

fn options(domain: &Domain) -> Vec<String> {
    let flags = [
        ("compress", domain.compress),
        (
            "strip",
            matches!(domain.action, Action::Forward { strip: true, .. }),
        ),
    ];
    flags
        .into_iter()
        .filter(|it| it.1)
        .map(|it| it.0.to_owned())
        .chain(domain.headers.keys().cloned())
        .collect()
}

/// Warns of the URLs of a release whose generated host has no certificate yet.
#[must_use]
pub fn of_release(state: &State, environment: &Environment, manifest: &Manifest) -> Vec<String> {
    let public = manifest.services.iter().filter(|(_, it)| it.public());
    let hosts = public.map(|(name, it)| route::public_host(state, environment, name, it));
    let (flags, added) = (environment.key.flags(), &environment.domains);
    let hosts = hosts.filter(|host| added.keys().all(|it| it.host != *host));
    let warnings = hosts.filter_map(|host| {
        let now = format!("to order it now: fleet domains add {host} {flags}");
        let reason = match certificates::status(state, environment, &host)? {
            Status::Issued => return None,
            Status::Pending => format!("it is being ordered; see: fleet domains {flags}"),
            Status::Failed(error) => {
                format!("its order has failed and is repeated: {error}; {now}")
            }
            Status::Postponed => format!("its order waits because of the weekly limit; {now}"),
        };
        Some(format!("{host} has no trusted certificate yet: {reason}"))
    });
    warnings.collect()
}

#[must_use]
pub fn after_removing(state: &State, pattern: &Pattern) -> Option<String> {
    (pattern.path.is_empty() && !state.users_of_host(&pattern.host).is_empty()).then(|| {
        format!("{pattern} still gets requests, through a manifest or a domain with a path")
    })
}

#[must_use]
pub fn after_changing_cluster_domain(state: &State, old: &str) -> Vec<String> {
    let new = &state.cluster.domain;
    let mut notes = vec![
        format!("*.{new} must resolve to the ingresses, and certificates must cover the new hosts"),
        format!(
            "the dashboard moves to {}, and the CA self-signed is replaced",
            dashboard::host(new)
        ),
        format!("the hosts of apps below {old} work until: fleet cluster domain --forget {old}"),
    ];
    let providers = state
        .team
        .providers
        .iter()
        .filter(|(_, it)| it.cluster_host().ends_with(&format!(".{old}")));
    notes.extend(providers.map(|(name, it)| {
        format!(
            "the sign-in with {name} still returns to {}; change that there and with fleet sso add",
            it.cluster_host()
        )
    }));
    notes
}

/// Returns the records that a certificate with DNS challenges needs.
#[must_use]
pub fn needed_records(state: &State, certificate: &Certificate) -> Vec<String> {
    let managed = certificate.managed.as_ref();
    let Some(managed) = managed.filter(|it| it.method == Method::Dns) else {
        return Vec::new();
    };
    let mut all = Vec::from_iter(managed.dns.is_none().then(|| {
        let host = managed.domains.first();
        let host = host.map_or("HOST", |it| it.trim_start_matches("*."));
        format!("each host needs an NS record, as for _acme-challenge.{host}, that names ingresses with the setting dns_listen")
    }));
    let guards = addresses::guards(state, certificate);
    if !guards.is_empty() && state.cluster.dns.is_none() {
        let (domain, guards) = (&state.cluster.domain, guards.join(", "));
        all.push(match managed.dns {
            Some(_) => format!("during each order, fleet copies the address records of *.{domain} to {guards}; if the key may only change TXT records, add them yourself, or hosts of apps do not resolve meanwhile"),
            None => format!("that record hides *.{domain} from hosts of apps; first give {guards} the same address records, or let fleet do that: fleet cluster dns"),
        });
    }
    let mut hosts = managed.domains.iter().map(|it| it.trim_start_matches("*."));
    all.extend(hosts.find(|it| !state.is_under_cluster_domain(it)).map(|host| {
        format!("the challenge's record hides a higher wildcard from {host} and the hosts below it; if only that resolves them, give them address records of their own")
    }));
    all
}
