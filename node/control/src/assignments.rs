//! What a worker shall run, derived from the state.

mod job;

use std::collections::BTreeMap;

use fleet_images::ImageConfig;
use fleet_model::{
    State,
    build::Build,
    frontend::{Desired, Frontend},
    ids::{Digest, FrontendId, LoadedKey, NodeId, ServiceName},
    image::Image,
    manifest::{Health, Liveness, Manifest, Resources, Run, Service, Startup, Timings},
    node::{Node, Role},
    release::Variables,
    route,
};
use fleet_proto::internal::{
    self, Artefact, AssignedImage, Assignment, AssignmentDelta, CommandWords, FullAssignments,
    HealthCheck, Limits, RepeatedCheck, assignment, health_check, worker_order::Order,
};
use imbl::OrdSet;

use fleet_wire::Wire as _;

/// What was last said to a worker of each of its frontends and jobs. Everything else of an
/// assignment is fixed when it is placed.
#[derive(Debug, Default)]
pub(super) struct Said(BTreeMap<FrontendId, Instruction>);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Instruction {
    /// A job that may not start yet.
    Prepare,
    Run,
    Stop,
}

impl Said {
    /// Everything, for the beginning of a session.
    pub(super) fn full(state: &State, node: NodeId) -> (Self, Order) {
        let said = Self::of(state, node);
        let assignments = said.0.keys().filter_map(|id| assignment(state, *id));
        let assignments = assignments.collect();
        (said, Order::Full(FullAssignments { assignments }))
    }

    /// What changed since; `None` when nothing did.
    pub(super) fn delta(&mut self, state: &State, node: NodeId) -> Option<Order> {
        let now = Self::of(state, node);
        let upserts: Vec<Assignment> = now
            .0
            .iter()
            .filter(|(id, desired)| self.0.get(*id) != Some(*desired))
            .filter_map(|(id, _)| assignment(state, *id))
            .collect();
        let gone = self.0.keys().filter(|id| !now.0.contains_key(*id));
        let removals: Vec<u64> = gone.map(|id| id.0).collect();
        *self = now;
        let news = !upserts.is_empty() || !removals.is_empty();
        news.then_some(Order::Delta(AssignmentDelta { upserts, removals }))
    }

    fn of(state: &State, node: NodeId) -> Self {
        let order = |frontend: &Frontend| match frontend.desired {
            Desired::Stop => Instruction::Stop,
            // A withdrawn frontend runs on: leaving the route table is the ingress's business.
            Desired::Run | Desired::Withdrawn { .. } => Instruction::Run,
        };
        let frontends = state.frontends_on(node).map(|f| (f.id, order(f)));
        let jobs = state.jobs.active_on(node);
        let jobs = jobs.map(|job| (job.id, job::instruction(job)));
        Self(frontends.chain(jobs).collect())
    }
}

fn assignment(state: &State, id: FrontendId) -> Option<Assignment> {
    let Some(frontend) = state.frontends.get(&id) else {
        return job::assignment(state, state.jobs.get(id)?);
    };
    let (key, service) = (&frontend.loaded, &frontend.service);
    let loaded = state.loaded.get(key)?;
    let build = state.builds.get(&loaded.build)?;
    let mut base = of_service(
        state,
        key,
        build,
        &loaded.manifest,
        &loaded.variables,
        service,
    )?;
    if let Some(environment) = state.environments.get(&key.environment) {
        base.limits = Some(limits(loaded.limits(service, &environment.settings)));
    }
    let desired = match frontend.desired {
        Desired::Run | Desired::Withdrawn { .. } => assignment::Desired::Run,
        Desired::Stop => assignment::Desired::Stop,
    };
    Some(Assignment {
        frontend_id: id.0,
        release_name: loaded.name.clone(),
        slot: frontend.slot,
        incarnation: u32::try_from(frontend.incarnation).unwrap_or(u32::MAX),
        desired: desired.into(),
        ..base
    })
}

/// The part of an assignment that is the same for all frontends of a service.
fn of_service(
    state: &State,
    key: &LoadedKey,
    build: &Build,
    manifest: &Manifest,
    variables: &Variables,
    name: &ServiceName,
) -> Option<Assignment> {
    let service = manifest.services.get(name)?;
    let image = build.image_of(name);
    let assigned = |image| assigned_image(state, build, image);
    let environment = state.environments.get(&key.environment);
    Some(Assignment {
        app: key.environment.app.to_string(),
        environment: key.environment.name.to_string(),
        environment_created_unix_ms: environment.map_or(0, |environment| environment.created.0),
        release_id: key.release.to_string(),
        service: name.to_string(),
        artefact: Some(artefact(state, &build.digest, build.size, &build.replicas)),
        command: service.command.as_ref().map(command),
        variables: manifest.variables_of(name, variables),
        wants_port: service.port.is_some(),
        health: Some(
            image
                .and_then(|image| healthcheck(service, image))
                .unwrap_or_else(|| health(service)),
        ),
        termination_grace_ms: service.termination_grace.0,
        limits: Some(limits(service.limits)),
        build_id: build.id.to_string(),
        build_description: build.message.clone(),
        init_step: service.init_step.as_ref().map(command),
        post_start: service.lifecycle.post_start.as_ref().map(command),
        pre_stop: service.lifecycle.pre_stop.as_ref().map(command),
        liveness: service.liveness.as_ref().map(liveness),
        startup: service.startup.as_ref().map(startup),
        agent: service.agent,
        singleton: service.singleton,
        image: image.map(assigned),
        init_image: build.init_image_of(name).map(assigned),
        manifest_port: service.port.as_ref().map_or(0, |port| port.number.into()),
        directory: service
            .runtime
            .directory
            .clone()
            .filter(|_| image.is_none())
            .unwrap_or_default(),
        init: service.init,
        check_host: environment
            .filter(|_| service.public())
            .map(|environment| route::public_host(state, environment, name, service))
            .unwrap_or_default(),
        security: Some(service.runtime.security.encode().into()),
        ..Assignment::default()
    })
}

/// An object with all control nodes, its holders first: the others may have copied it by the time
/// they are asked.
pub(super) fn artefact(
    state: &State,
    digest: &Digest,
    size: u64,
    holders: &OrdSet<NodeId>,
) -> Artefact {
    let mut nodes: Vec<&Node> = state.nodes_with(Role::Control).collect();
    nodes.sort_by_key(|node| !holders.contains(&node.id));
    Artefact {
        sha256: digest.to_string(),
        size_bytes: size,
        holders: nodes.iter().map(|node| node.address.clone()).collect(),
    }
}

fn assigned_image(state: &State, build: &Build, image: &Image) -> AssignedImage {
    let layers = image.layers.iter().filter_map(|layer| build.layer(layer));
    AssignedImage {
        config: image.config.to_string(),
        layers: layers
            .map(|layer| artefact(state, &layer.digest, layer.size, &layer.replicas))
            .collect(),
    }
}

/// HEALTHCHECK of the image, unless the manifest has its own check.
fn healthcheck(service: &Service, image: &Image) -> Option<HealthCheck> {
    if service.runtime.overrides_healthcheck {
        return None;
    }
    let check = ImageConfig::parse(image.config.as_bytes())
        .ok()?
        .healthcheck?;
    let millis = |time: std::time::Duration| u64::try_from(time.as_millis()).unwrap_or(u64::MAX);
    // Docker calls a container unhealthy when this time has passed without a success.
    let allowed = check
        .interval
        .saturating_mul(check.retries)
        .saturating_add(check.start_period);
    Some(HealthCheck {
        kind: health_check::Kind::Command.into(),
        path: String::new(),
        interval_ms: millis(check.interval),
        timeout_ms: millis(check.timeout),
        start_deadline_ms: millis(allowed).max(service.health.start_deadline.0),
        argv: check.argv,
        retries: check.retries,
    })
}

fn limits(resources: Resources) -> Limits {
    let Resources {
        cpu_millicores,
        memory_bytes,
    } = resources;
    Limits {
        memory_bytes: memory_bytes.unwrap_or_default(),
        cpu_millicores: cpu_millicores.unwrap_or_default(),
        pids: 0,
    }
}

pub(super) fn command(run: &Run) -> internal::Command {
    let command = match run {
        Run::Shell(line) => internal::command::Command::Line(line.clone()),
        Run::Argv(words) => internal::command::Command::Words(CommandWords {
            words: words.clone(),
        }),
    };
    internal::Command {
        command: Some(command),
    }
}

fn health(service: &Service) -> HealthCheck {
    let Health {
        path,
        grpc,
        interval,
        timeout,
        start_deadline,
    } = &service.health;
    let (kind, path) = match (&service.port, path) {
        (None, _) => (health_check::Kind::Unspecified, None),
        (Some(_), _) if *grpc => (health_check::Kind::Grpc, None),
        (Some(_), Some(path)) => (health_check::Kind::Http, Some(path)),
        (Some(_), None) => (health_check::Kind::Tcp, None),
    };
    HealthCheck {
        kind: kind.into(),
        path: path.cloned().unwrap_or_default(),
        interval_ms: interval.0,
        timeout_ms: timeout.0,
        start_deadline_ms: start_deadline.0,
        ..HealthCheck::default()
    }
}

fn liveness(check: &Liveness) -> RepeatedCheck {
    let Liveness { path, timings } = check;
    repeated(Some(path), *timings)
}

fn startup(check: &Startup) -> RepeatedCheck {
    let Startup { path, timings } = check;
    repeated(path.as_ref(), *timings)
}

fn repeated(path: Option<&String>, timings: Timings) -> RepeatedCheck {
    let Timings {
        grace,
        interval,
        timeout,
        success,
        failure,
    } = timings;
    let kind = match path {
        Some(_) => health_check::Kind::Http,
        None => health_check::Kind::Tcp,
    };
    RepeatedCheck {
        kind: kind.into(),
        path: path.cloned().unwrap_or_default(),
        grace_ms: grace.0,
        interval_ms: interval.0,
        timeout_ms: timeout.0,
        success,
        failure,
    }
}

#[cfg(test)]
pub(super) mod tests;
