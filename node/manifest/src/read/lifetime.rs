//! Reads `stateful`, `completion` and `dependsOn`, and checks them across services.

use std::collections::{BTreeMap, BTreeSet};

use fleet_model::{
    ids::ServiceName,
    manifest::DOCKER_TERMINATION_GRACE,
    manifest::{Completion, Condition, Scale, Service},
    time::Millis,
};

use crate::{
    ManifestError, Report,
    fields::Fields,
    node::{Key, Node},
    values,
};

type Services = BTreeMap<ServiceName, Service>;

/// Docker sets no limit, and many programs migrate their database before they listen.
pub(crate) const DOCKER_START_SECONDS: u64 = 300;

pub(super) fn read(top: &Fields<'_>, services: &mut Services, report: &mut Report) {
    let entries = top.nested("services").entries().iter();
    let entries: BTreeMap<_, _> = entries
        .filter_map(|(key, node)| Some((ServiceName::parse(&key.name).ok()?, (key, node))))
        .collect();
    let mut hosts: BTreeMap<_, _> = services
        .keys()
        .map(|it| (it.to_string(), it.clone()))
        .collect();
    for (name, service) in services.iter_mut() {
        let (key, node) = entries[name];
        report.ok_or_record(own_keys(key, &Fields::of(node), service));
        for alias in &service.runtime.container.aliases {
            if let Some(other) = hosts
                .insert(alias.clone(), name.clone())
                .filter(|it| it != name)
            {
                report.errors.push(key.error(format!(
                    "services {other} and {name} both have the host name {alias}; change one"
                )));
            }
        }
    }
    for (name, (_, node)) in &entries {
        let all = Fields::of(node).nested("dependsOn").entries().iter();
        let all = all
            .filter_map(|(key, node)| report.ok_or_record(dependency(key, node, services)))
            .collect();
        if let Some(service) = services.get_mut(name) {
            service.runtime.lifetime.depends_on = all;
        }
    }
    if let Some(name) = in_cycle(services) {
        report.errors.push(entries[name].0.error(format!(
            "service {name} depends on itself, directly or through others; remove one dependency"
        )));
    }
    if let Some(node) = top.nested("release").get("service")
        && let Ok(name) = values::service(node, services)
        && !services[&name].runtime.lifetime.depends_on.is_empty()
    {
        report.errors.push(node.error(format!(
            "the release command would run before the services that {name} depends on; \
             make it a service with completion: required"
        )));
    }
}

fn own_keys(key: &Key, fields: &Fields<'_>, service: &mut Service) -> Result<(), ManifestError> {
    let completion = match fields
        .text("completion")
        .map(|it| it.to_ascii_lowercase())
        .as_deref()
    {
        Some("allowed") => Completion::Allowed,
        Some("required") => Completion::Required,
        _ => Completion::Never,
    };
    service.runtime.lifetime.completion = completion;
    service.runtime.lifetime.stateful = fields.flag("stateful");
    if service.is_stateful() || completion != Completion::Never {
        if service.agent || service.targets.any() || service.scale.get_or_insert(Scale::ONE).max > 1
        {
            return Err(key.error(format!(
                "service {} has stateful or completion, so it cannot have several frontends",
                key.name
            )));
        }
        if service.is_stateful() {
            service.make_stateful();
        }
    }
    if service.runtime.container.docker_defaults {
        service.init = fields.flag("init") == Some(true);
        if !service.agent && !service.targets.any() {
            service.scale.get_or_insert(Scale::ONE);
        }
        if fields.nested("health").get("grace").is_none() {
            service.health.start_deadline = Millis::seconds(DOCKER_START_SECONDS);
        }
        if fields.nested("termination").get("grace").is_none() {
            service.termination_grace = DOCKER_TERMINATION_GRACE;
        }
    }
    Ok(())
}

fn dependency(
    key: &Key,
    node: &Node,
    services: &Services,
) -> Result<(ServiceName, Condition), ManifestError> {
    let found = ServiceName::parse(&key.name)
        .ok()
        .and_then(|it| services.get_key_value(&it));
    let (name, service) = found.ok_or_else(|| {
        key.error(format!(
            "dependsOn has {:?}, which is not in services",
            key.name
        ))
    })?;
    let condition = match &*values::choice(node, &key.name, &["started", "healthy", "completed"])?
        .to_ascii_lowercase()
    {
        "started" => Condition::Started,
        "healthy" => Condition::Healthy,
        _ if service.runtime.lifetime.completion == Completion::Never => {
            return Err(node.error(format!(
                "service {name} never completes; give it completion: required"
            )));
        }
        _ => Condition::Completed,
    };
    Ok((name.clone(), condition))
}

/// Returns a service on a cycle, by a depth-first search.
fn in_cycle(services: &Services) -> Option<&ServiceName> {
    let (mut entered, mut finished) = (BTreeSet::new(), BTreeSet::new());
    let mut stack: Vec<_> = services.keys().map(|name| (name, false)).collect();
    while let Some((name, is_exit)) = stack.pop() {
        if is_exit {
            finished.insert(name);
        } else if entered.insert(name) {
            stack.push((name, true));
            stack.extend(
                services[name]
                    .runtime
                    .lifetime
                    .depends_on
                    .keys()
                    .map(|it| (it, false)),
            );
        } else if !finished.contains(name) {
            return Some(name);
        }
    }
    None
}
