//! One entry of `services`.

use std::collections::{BTreeMap, BTreeSet};

use fleet_model::manifest::{
    self, Affinity, Build, DEFAULT_TERMINATION_GRACE, Deployment, Health, Lifecycle, MAX_PORTS,
    RuntimeOptions, Service,
};
use fleet_model::port::TransportPort;

use super::{
    super::{
        Dialect, ManifestError, Report,
        fields::Fields,
        node::{Key, Node, Value},
        ports, values,
    },
    checks, external, mounts, scale, security, unsupported,
};

/// Reads the service. Some errors, such as an invalid `build` or `scale`, are added to `report`,
/// and reading continues with the defaults. The other errors are returned.
pub(super) fn read(
    key: &Key,
    node: &Node,
    dialect: Dialect,
    report: &mut Report,
) -> Result<Service, ManifestError> {
    let what = format!("service {}", key.name);
    let fields = Fields::of(node);
    let internal = fields.flag("internal").unwrap_or(false);
    let internal_router = fields.flag("internalRouter").unwrap_or(false);
    if internal && internal_router {
        let problem = format!("{what} has both internal and internalRouter; choose one");
        report.errors.push(key.error(problem));
    }
    let port = fields.read("port", values::port)?;
    let singleton = fields.flag("singleton").unwrap_or(false);
    let agent = agent(&fields);
    let liveness = checks::liveness(&fields, port.as_ref())?;
    let build = fields.get("build").map(build).transpose();
    if build.is_err() {
        // Record that the service has a `build`, although the result lacks it.
        report.removed.insert((key.name.clone(), "build"));
    }
    let health = fields.get("health");
    let health = health
        .map(|node| checks::health(node, dialect, port.as_ref()))
        .transpose()?;
    let scale = fields.get("scale");
    let external = external::read(&fields, dialect, report);
    let (external_metric, external_target) = report.ok_or_record(external).flatten().unzip();
    let mounts = mounts::read(&key.name, &fields, report);
    Ok(Service {
        command: fields.read("command", values::run)?,
        image: fields.text("image"),
        runtime: RuntimeOptions {
            container: report
                .ok_or_record(super::container::read(&fields, &mounts))
                .unwrap_or_default(),
            mounts,
            entrypoint: fields.read("entrypoint", values::entrypoint)?,
            ..runtime(&fields, port.as_ref())
        },
        build: report.ok_or_record(build).flatten(),
        internal: internal || internal_router,
        health: Health {
            grpc: fields.flag("grpcHealthEnabled").unwrap_or(false),
            ..health.unwrap_or_default()
        },
        startup: report
            .ok_or_record(checks::startup(&fields, liveness.as_ref(), port.as_ref()))
            .flatten(),
        liveness,
        scale: scale.and_then(|node| report.ok_or_record(scale::counts(node, &what))?),
        requests: scale::requests(&fields.nested("scale")),
        limits: scale::limits(&fields.nested("scale")),
        targets: scale
            .and_then(|node| report.ok_or_record(scale::targets(node, &what, external_target)))
            .unwrap_or_default(),
        external_metric,
        minimums: report
            .ok_or_record(super::minimums::read(&fields.nested("scale")))
            .unwrap_or_default(),
        numbers: BTreeMap::new(),
        deployment: deployment(&fields, agent || singleton),
        singleton,
        agent,
        sticky: fields.flag("sticky").unwrap_or(false),
        init: fields.flag("init").unwrap_or(true),
        init_step: fields
            .nested("initContainer")
            .read("command", values::run)?,
        lifecycle: lifecycle(&fields.nested("lifecycle"))?,
        termination_grace: fields
            .nested("termination")
            .seconds("grace")
            .unwrap_or(DEFAULT_TERMINATION_GRACE),
        drain: fields.seconds("drain"),
        timeout: fields.seconds("timeout"),
        domains: fields.read_all("domain", values::domains)?,
        whitelist: fields.read_all("whitelist", values::networks)?,
        environment: fields.read_all("environment", values::environment)?,
        resources: fields.read_all("resources", values::texts)?,
        node_selector: fields.read_all("nodeSelectorLabels", values::labels)?,
        node_affinity: fields
            .list("nodeAffinityLabels")
            .iter()
            .map(affinity)
            .collect(),
        unsupported_keys: unsupported::keys(node),
        ports: extra_ports(&fields)?,
        links: BTreeSet::new(),
        allow: fields.read_all("allow", values::callers)?,
        port,
    })
}

fn extra_ports(fields: &Fields<'_>) -> Result<BTreeSet<TransportPort>, ManifestError> {
    let mut all = BTreeSet::new();
    let lists = [fields.get("ports"), fields.nested("agent").get("ports")];
    for node in lists.into_iter().flatten() {
        all.extend(ports::list(node, "ports")?);
        if all.len() > MAX_PORTS {
            let problem = format!("ports and agent.ports can have {MAX_PORTS} entries together");
            return Err(node.error(problem));
        }
    }
    Ok(all)
}

fn runtime(fields: &Fields<'_>, port: Option<&manifest::Port>) -> RuntimeOptions {
    let security = fields
        .get("securityContext")
        .map(security::read)
        .transpose();
    RuntimeOptions {
        init_image: fields.nested("initContainer").text("image"),
        overrides_healthcheck: fields.get("health").is_some()
            || fields.flag("grpcHealthEnabled") == Some(true),
        security_error: security.as_ref().err().map(ToString::to_string),
        security: security.ok().flatten().unwrap_or_default(),
        privileged: fields.flag("privileged") == Some(true),
        streams_requests: fields.flag("bufferRequests") == Some(false),
        tls: port.is_some_and(|port| port.scheme.uses_tls()),
        cache: fields.flag("cache"),
        ..RuntimeOptions::default()
    }
}

fn lifecycle(fields: &Fields<'_>) -> Result<Lifecycle, ManifestError> {
    Ok(Lifecycle {
        pre_stop: fields.read("preStop", values::run)?,
        post_start: fields.read("postStart", values::run)?,
    })
}

/// Whether this is an agent service.
fn agent(fields: &Fields<'_>) -> bool {
    match fields.get("agent").map(|node| &node.value) {
        None => false,
        Some(Value::Boolean(agent)) => *agent,
        Some(_) => fields.nested("agent").flag("enabled").unwrap_or(true),
    }
}

fn build(node: &Node) -> Result<Build, ManifestError> {
    let default = Build::default();
    if let Value::Text(path) = &node.value {
        let path = path.clone();
        return Ok(Build { path, ..default });
    }
    let fields = Fields::of(node);
    let args = fields.read_all("args", values::texts)?;
    let path = match (fields.text("path"), fields.text("context")) {
        (Some(path), Some(context)) if path != context => {
            return Err(node.error("build has both path and context; choose one"));
        }
        (path, context) => path.or(context).unwrap_or(default.path),
    };
    let pair = |arg: String| match arg.split_once('=') {
        Some((name, value)) => (name.to_owned(), value.to_owned()),
        // As in Docker, an argument without `=` takes the value of the variable with the same name.
        None => (arg.clone(), format!("${{{arg}}}")),
    };
    Ok(Build {
        path,
        manifest: fields.text("manifest").unwrap_or(default.manifest),
        args: args.into_iter().map(pair).collect(),
        secrets: fields
            .read_all("secrets", values::texts)?
            .into_iter()
            .collect(),
        target: fields.text("target"),
        command: fields.read("command", values::run)?,
    })
}

fn deployment(fields: &Fields<'_>, one_at_a_time: bool) -> Deployment {
    let default = match one_at_a_time {
        true => Deployment::ONE_AT_A_TIME,
        false => Deployment::default(),
    };
    let fields = fields.nested("deployment");
    Deployment {
        minimum: fields.number("minimum").unwrap_or(default.minimum),
        maximum: fields.number("maximum").unwrap_or(default.maximum),
    }
}

fn affinity(node: &Node) -> Affinity {
    let fields = Fields::of(node);
    Affinity {
        weight: fields.number("weight").unwrap_or(1),
        label: fields.text("label").unwrap_or_default(),
        value: fields.text("value").unwrap_or_default(),
    }
}

/// Warns if a service that is meant to run once overlaps with its replacement on a volume. A
/// manifest that sets `singleton` or a higher count has decided that already.
pub(super) fn warn_of_overlap(key: &Key, node: &Node, service: &Service, report: &mut Report) {
    let is_decided = Fields::of(node).flag("singleton").is_some()
        || service.runtime.lifetime.stateful.is_some()
        || service.agent
        || service.scale.is_some_and(|scale| scale.max != 1);
    if let (Some(path), false) = (service.written_volume(), is_decided) {
        report.warn(|| {
            key.error(format!(
                "in a deploy or restart, old and new frontends of service {} write to the volume \
                 at {path} at the same time; set singleton: true to stop the old one first, or \
                 singleton: false if they can share the files",
                key.name
            ))
        });
    }
}
