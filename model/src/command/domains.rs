//! Adds, moves and removes the domains of environments, and changes that of the cluster.

use std::{collections::BTreeSet, sync::Arc};

use fleet_wire::Wire;

use super::{
    Code, Detail, Rejection, certificate::automatic, checks::writable_environment, domain, settings,
};
use crate::{
    State,
    base::maps,
    cluster::event,
    ids::EnvironmentKey,
    manifest::check,
    rules::{dashboard, timers::active_release},
    traffic::domain::{Action, Domain, MAX_DOMAINS, Pattern},
};

const MAX_FORMER_DOMAINS: usize = 4;
const MAX_REDIRECTS: usize = 10;

#[derive(Clone, Debug, PartialEq, Eq, Wire)]
pub enum DomainChange {
    #[wire(1)]
    Add(NewDomain),
    #[wire(2)]
    Remove(#[wire(1)] EnvironmentKey, #[wire(2)] Pattern),
    /// The hosts below the earlier domain stay routed.
    #[wire(3)]
    SetClusterDomain(String),
    #[wire(4)]
    ForgetClusterDomain(String),
}

#[derive(Clone, Debug, PartialEq, Eq, Wire)]
pub struct NewDomain {
    #[wire(1)]
    pub environment: EnvironmentKey,
    #[wire(2)]
    pub pattern: Pattern,
    #[wire(3)]
    pub domain: Domain,
    /// It may be taken from another environment.
    #[wire(4)]
    pub moves: bool,
    #[wire(5)]
    pub orders_certificate: bool,
    /// The environments with this host, on which the rights of the user were checked.
    #[wire(6)]
    pub checked: BTreeSet<EnvironmentKey>,
}

pub(super) fn apply(
    state: &mut State,
    change: DomainChange,
    actor: &Arc<str>,
) -> Result<Detail, Rejection> {
    let before = state.clone();
    match change {
        DomainChange::Add(new) => add(state, new, actor)?,
        DomainChange::Remove(key, pattern) => remove(state, &key, &pattern, actor)?,
        DomainChange::SetClusterDomain(name) => set_cluster_domain(state, &name, actor)?,
        DomainChange::ForgetClusterDomain(name) => forget_cluster_domain(state, &name, actor)?,
    }
    refuse_new_loops(&before, state)?;
    automatic::remove_unused(state);
    Ok(Detail::Done)
}

fn add(state: &mut State, new: NewDomain, actor: &Arc<str>) -> Result<(), Rejection> {
    let (key, pattern) = (&new.environment, &new.pattern);
    let domains = &writable_environment(state, key)?.domains;
    if domains.len() >= MAX_DOMAINS && !domains.contains_key(pattern) {
        return Err(Rejection::new(
            Code::LimitReached,
            format!("an environment can have {MAX_DOMAINS} domains"),
        )
        .hint("use a wildcard"));
    }
    new.domain.check(pattern).map_err(invalid)?;
    check_host(state, key, &pattern.host)?;
    check_service(state, key, &new.domain)?;
    if state
        .receivers_of_host(&pattern.host)
        .iter()
        .any(|it| it != key && !new.checked.contains(it))
    {
        return Err(Rejection::stale(format_args!("domain {}", pattern.host)));
    }
    if let Some(owner) = owner(state, pattern).filter(|it| it != key) {
        if !new.moves {
            return Err(
                Rejection::new(Code::InUse, format!("{pattern} belongs to {owner}"))
                    .hint("add --move to take it over"),
            );
        }
        edit(
            state,
            &owner,
            pattern,
            None,
            &format!("moved to {key}"),
            actor,
        );
    }
    edit(state, key, pattern, Some(new.domain), "added", actor);

    match new.orders_certificate {
        true => automatic::order(state, key, &pattern.host, actor),
        false => Ok(()),
    }
}

fn remove(
    state: &mut State,
    key: &EnvironmentKey,
    pattern: &Pattern,
    actor: &Arc<str>,
) -> Result<(), Rejection> {
    if writable_environment(state, key)?
        .domains
        .contains_key(pattern)
    {
        edit(state, key, pattern, None, "removed", actor);
        return Ok(());
    }
    Err(match owner(state, pattern).as_ref() == Some(key) {
        true => invalid(format!("{pattern} is in the manifest"))
            .hint("remove it from the key domain there, and deploy"),
        false => invalid(format!("{key} has no domain {pattern}")).hint(format!(
            "list them: fleet domains -a {} -e {}",
            key.app, key.name
        )),
    })
}

fn edit(
    state: &mut State,
    key: &EnvironmentKey,
    pattern: &Pattern,
    domain: Option<Domain>,
    verb: &str,
    actor: &Arc<str>,
) {
    if let Some(environment) = state.environments.get_mut(key) {
        environment.domains.remove(pattern);
        environment
            .domains
            .extend(domain.map(|it| (pattern.clone(), it)));
        environment.revision = state.index;
    }
    state.reroute(key);
    settings::record(
        state,
        key,
        event::environment::domain_changed(pattern, format!("domain {pattern} {verb}")),
        actor,
    );
}

/// An added domain takes precedence over one in a manifest.
fn owner(state: &State, pattern: &Pattern) -> Option<EnvironmentKey> {
    let all = || state.environments.values();
    let of_manifest = || {
        all().find(|it| {
            pattern.path.is_empty() && state.manifest_domains(it).any(|it| *it == pattern.host)
        })
    };
    all()
        .find(|it| it.domains.contains_key(pattern))
        .or_else(of_manifest)
        .map(|it| it.key.clone())
}

/// Below the cluster's domain, an environment can have its generated hosts and single labels.
fn check_host(state: &State, key: &EnvironmentKey, host: &str) -> Result<(), Rejection> {
    if domain::is_sign_in_host(state, host)
        || state
            .cluster_domains()
            .any(|it| dashboard::host(it) == host)
    {
        return Err(Rejection::new(
            Code::InUse,
            format!("{host} is needed for the dashboard or the sign-in page"),
        ));
    }
    let is_own = state
        .host_suffixes(key)
        .iter()
        .any(|it| host.ends_with(&format!(".{it}")));
    let is_reserved = |domain: &&String| {
        host.strip_suffix(&format!(".{domain}"))
            .is_some_and(|it| it.contains(['.', '*']))
    };
    match state
        .cluster_domains()
        .find(is_reserved)
        .filter(|_| !is_own)
    {
        Some(domain) => Err(invalid(format!(
            "{host} is in {domain}, where fleet assigns the host names"
        ))
        .hint(format!("use NAME.{domain}, or another domain"))),
        None => Ok(()),
    }
}

fn check_service(state: &State, key: &EnvironmentKey, domain: &Domain) -> Result<(), Rejection> {
    let services = active_release(state, key)
        .into_iter()
        .flat_map(|it| &it.manifest.services);
    let public: Vec<_> = services
        .filter(|(_, it)| it.public())
        .map(|(name, _)| name.as_str())
        .collect();
    match domain.service().filter(|it| !public.contains(&it.as_str())) {
        Some(name) => Err(Rejection::unknown(
            Code::UnknownService,
            "public service",
            name.as_str(),
            public.into_iter(),
        )),
        None => Ok(()),
    }
}

/// Browsers remember a permanent redirect, so a loop outlasts its correction.
fn refuse_new_loops(before: &State, state: &State) -> Result<(), Rejection> {
    let mut redirects = state.added_domains().filter(|it| it.2.service().is_none());
    match redirects.find(|it| loops(state, it.1) && !loops(before, it.1)) {
        Some((_, start, _)) => Err(invalid(format!("the redirects from {start} would not end"))
            .hint("its target must be a domain of a service")),
        None => Ok(()),
    }
}

fn loops(state: &State, start: &Pattern) -> bool {
    std::iter::successors(Some(start.clone()), |it| redirected(state, it))
        .nth(MAX_REDIRECTS)
        .is_some()
}

fn redirected(state: &State, request: &Pattern) -> Option<Pattern> {
    let matching = state.added_domains().filter(|it| it.1.includes(request));
    let (_, pattern, domain) = matching
        .max_by_key(|(_, it, _)| (it.host == request.host, it.host.len(), it.path.len()))?;
    let Action::Redirect { to, .. } = &domain.action else {
        return None;
    };
    let in_manifest = |it| state.manifest_domains(it).any(|it| *it == request.host);
    (pattern.host == request.host || !state.environments.values().any(in_manifest)).then(|| {
        Pattern {
            host: to.host.clone(),
            path: format!("{}{}", to.path, &request.path[pattern.path.len()..]),
        }
    })
}

/// Gives the generated hosts the rules that they had under a former name of the app or cluster.
pub(super) fn copy_to_new_hosts(state: &mut State, key: &EnvironmentKey) {
    let suffixes = state.host_suffixes(key);
    let Some(environment) = state.environments.get_mut(key) else {
        return;
    };
    for (pattern, domain) in environment.domains.clone() {
        if let Some(labels) = suffixes
            .iter()
            .find_map(|it| pattern.host.strip_suffix(&format!(".{it}")))
        {
            let host = format!("{labels}.{}", suffixes[0]);
            environment
                .domains
                .entry(Pattern { host, ..pattern })
                .or_insert(domain);
        }
    }
}

fn set_cluster_domain(state: &mut State, name: &str, actor: &Arc<str>) -> Result<(), Rejection> {
    let name = check::cluster_domain(name).map_err(|rule| invalid(format!("the domain {rule}")))?;
    if name == state.cluster.domain {
        return Ok(());
    }
    for environment in state.environments.values() {
        let mut hosts = state.manifest_domains(environment);
        if let Some(host) = hosts.find(|it| **it == name || it.ends_with(&format!(".{name}"))) {
            let message = format!(
                "the manifest of {} has the domain {host}, where fleet would assign the host names",
                environment.key
            );
            return Err(Rejection::new(Code::InUse, message)
                .hint(format!("choose a domain below it, such as apps.{name}")));
        }
    }
    let cluster = &mut state.cluster;
    cluster.former_domains.retain(|it| *it != name);
    cluster
        .former_domains
        .push(std::mem::replace(&mut cluster.domain, name.clone()));
    if cluster.former_domains.len() > MAX_FORMER_DOMAINS {
        let hint = format!(
            "fleet cluster domain --forget {}",
            cluster.former_domains[0]
        );
        return Err(Rejection::new(
            Code::LimitReached,
            format!("a cluster keeps {MAX_FORMER_DOMAINS} former domains"),
        )
        .hint(hint));
    }
    for (key, pattern, _) in state
        .added_domains()
        .filter(|(_, it, _)| it.host.ends_with(&format!(".{name}")))
    {
        check_host(state, key, &pattern.host)
            .map_err(|it| it.hint(format!("first remove that domain from {key}")))?;
    }
    for key in state.environments.clone().keys() {
        copy_to_new_hosts(state, key);
    }
    cluster_domain_changed(state, &name, "is now the domain of the cluster", actor);
    Ok(())
}

fn forget_cluster_domain(state: &mut State, name: &str, actor: &Arc<str>) -> Result<(), Rejection> {
    let former = &mut state.cluster.former_domains;
    let index = former.iter().position(|it| it.eq_ignore_ascii_case(name));
    former.remove(index.ok_or_else(|| {
        invalid(format!("{name} is not a former domain of the cluster"))
            .hint("list them: fleet cluster domain")
    })?);
    maps::update(&mut state.environments, |it| {
        let suffix = format!(".{}.{}.{name}", it.key.name, it.key.app);
        maps::retain(&mut it.domains, |it, _| !it.host.ends_with(&suffix));
    });
    cluster_domain_changed(state, name, "is not routed from now on", actor);
    Ok(())
}

fn cluster_domain_changed(state: &mut State, name: &str, what: &str, actor: &Arc<str>) {
    for key in state.environments.clone().keys() {
        state.reroute(key);
    }
    state.record(
        actor,
        None,
        name,
        event::cluster::domain_changed(name, format!("{name} {what}")),
    );
}

fn invalid(message: String) -> Rejection {
    Rejection::new(Code::InvalidValue, message)
}
