//! Converts the YAML tree of a manifest to the types of the model, and checks its values and
//! references.

mod balancers;
mod bindings;
mod checks;
mod container;
mod efs;
mod engine_options;
mod external;
mod lifetime;
mod links;
mod minimums;
mod mounts;
mod provided;
mod resources;
mod scale;
mod security;
mod service;
mod test_commands;
mod timers;
mod unsupported;

use std::collections::{BTreeMap, BTreeSet};

use fleet_model::{
    ids::{AppName, ServiceName},
    manifest::{DeclaredVariables, Health, Manifest, ReleaseCommand, Service},
    time::Millis,
};

pub(super) use self::lifetime::DOCKER_START_SECONDS;
pub use self::test_commands::TestCommand;
use super::{Dialect, ManifestError, Report, fields::Fields, node::Node, values};
use crate::node::Value;

/// Leaves out what is invalid, and adds the errors to the report.
pub(super) fn manifest(text: &str, root: &Node, dialect: Dialect, report: &mut Report) -> Manifest {
    let top = Fields::of(root);
    report.app = report.ok_or_record(top.read("app", app)).flatten();
    report.tests = test_commands::read(&top);
    let mut services = BTreeMap::new();
    for (key, node) in top.nested("services").entries() {
        let name = ServiceName::parse(&key.name).map_err(|error| key.error(error.to_string()));
        let name = report.ok_or_record(name);
        let service = service::read(key, node, dialect, report);
        services.extend(name.zip(report.ok_or_record(service)));
    }
    lifetime::read(&top, &mut services, report);
    links::read(&top, &mut services, report);
    bindings::check(&top, report);
    efs::share_volumes(&top, &mut services, report);
    mounts::read_sizes(&top, &mut services, report);
    for (key, node) in top.nested("services").entries() {
        let name = ServiceName::parse(&key.name).ok();
        if let Some(service) = name.and_then(|name| services.get(&name)) {
            service::warn_of_overlap(key, node, service, report);
        }
    }
    let balancers = balancers::read(&top, &mut services, report);
    external::check_resources(&top, &services, report);
    Manifest {
        text: text.to_owned(),
        canary: report.ok_or_record(canary(&top)).unwrap_or_default(),
        environment: shared_variables(&top, &services, report),
        defaults: report
            .ok_or_record(top.read_all("defaults", container::templates))
            .into_iter()
            .flatten()
            .filter_map(|(name, text)| Some((name, text?)))
            .collect(),
        timers: timers::read(&top, &services, report),
        configs: mounts::configs(&top, &services, report),
        literal_configs: mounts::literal_configs(&top),
        addresses: provided::addresses(&top, &services, report),
        release: report.ok_or_record(release(&top, &services)).flatten(),
        // The `v1_` fields are set only in manifests that version 0.1.0 stored.
        v1_timers: BTreeSet::new(),
        services,
        resources: resources::read(text, &top, report),
        v1_resources: BTreeSet::new(),
        balancers,
        v1_balancers: BTreeSet::new(),
        files: Vec::new(),
    }
}

/// A list of percentages, or one text with commas.
fn canary(top: &Fields<'_>) -> Result<Vec<u32>, ManifestError> {
    let Some(node) = top.get("canary") else {
        return Ok(Vec::new());
    };
    let items = node.one_or_many();
    let text = |item: &Node| match item.value {
        Value::Integer(number) => Ok(number.to_string()),
        _ => values::text(item, "canary"),
    };
    match items.iter().map(text).collect::<Result<Vec<_>, _>>()? {
        texts if texts.is_empty() => Ok(Vec::new()),
        texts => crate::parse_canary_steps(&texts.join(",")).map_err(|problem| node.error(problem)),
    }
}

fn app(node: &Node, key: &str) -> Result<AppName, ManifestError> {
    AppName::parse(&values::text(node, key)?).map_err(|error| node.error(error.to_string()))
}

/// Gives services with GPUs more time to become healthy, because they usually load a model first.
pub(super) fn extend_start_with_gpus(root: &Node, dialect: Dialect, manifest: &mut Manifest) {
    let extra = Health::GPU_START_DEADLINE.0 - Health::default().start_deadline.0;
    for (name, service) in &mut manifest.services {
        let fields = Fields::of(root).nested("services").nested(name.as_str());
        let has_number = |key: &str| service.numbers.keys().any(|path| path.starts_with(key));
        let has_gpus = service
            .requests
            .gpus
            .map_or(has_number("scale.gpu"), |n| n > 0);
        let has_grace =
            fields.nested("health").get("grace").is_some() || has_number("health.grace");
        if !has_gpus || service.startup.is_some() || (has_grace && dialect == Dialect::Fleet) {
            continue;
        }
        service.health.start_deadline = Millis(service.health.start_deadline.0 + extra);
        if let Some(grace) = service.numbers.get_mut("health.grace") {
            grace.offset += (extra / 1000) as u32;
        }
    }
}

/// Reads the `release` section: a command, and the service in which it runs.
fn release(
    top: &Fields<'_>,
    services: &BTreeMap<ServiceName, Service>,
) -> Result<Option<ReleaseCommand>, ManifestError> {
    let fields = top.nested("release");
    let (Some(node), Some(command)) = (fields.get("service"), fields.get("command")) else {
        return Ok(None);
    };
    let name = values::text(node, "service")?;
    let service = services.keys().find(|service| service.as_str() == name);
    let unknown = || {
        node.error(format!(
            "release has service {name:?}, which is not in services"
        ))
    };
    Ok(Some(ReleaseCommand {
        service: service.ok_or_else(unknown)?.clone(),
        command: values::run(command, "command")?,
    }))
}

/// Reads `environment` and `generate` at the top.
fn shared_variables(
    top: &Fields<'_>,
    services: &BTreeMap<ServiceName, Service>,
    report: &mut Report,
) -> DeclaredVariables {
    let mut declared = report
        .ok_or_record(top.read_all("environment", values::environment))
        .unwrap_or_default();
    provided::generated(top, services, &mut declared, report);
    declared
}
