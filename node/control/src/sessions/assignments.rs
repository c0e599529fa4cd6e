//! Derives the assignments of a worker from the state.

mod job;
pub(crate) mod prefetch;
pub(crate) mod resource;
mod sent;

use std::{
    collections::BTreeMap,
    sync::{Arc, PoisonError},
};

use fleet_images::ImageConfig;
use fleet_model::manifest::Run;
use fleet_model::{
    State,
    build::{Build, COMMIT_VARIABLE, image::Image},
    cluster::node::{Node, Role},
    data::resource::Process,
    ids::{Digest, FrontendId, LoadedKey, NodeId, ServiceName},
    manifest::{Manifest, Service, Timings, Variables},
    process::assignment::{
        Artefact, AssignedImage, Assignment, CheckKind, Desired, HealthCheck, RepeatedCheck,
    },
    process::frontend::{self, Frontend},
    process::job::Job,
    route::{self, link},
    rules::mounts,
    state::dependencies::Dependencies,
};
use fleet_model::{manifest::Program, process::assignment::Limits};
use imbl::OrdSet;

pub(crate) use self::sent::SentAssignments;
use crate::context::dispatch::Version;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Instruction {
    /// Sends a job to the worker without permission to start it.
    Prepare,
    Run,
    Stop,
}

impl Instruction {
    fn for_frontend(frontend: &Frontend) -> Self {
        match frontend.desired {
            frontend::Desired::Stop => Self::Stop,
            // `Withdrawn` only removes a frontend from the route table, so the frontend keeps
            // running.
            frontend::Desired::Run | frontend::Desired::Withdrawn { .. } => Self::Run,
        }
    }

    fn for_job(job: &Job) -> Self {
        match (&job.stop_reason, job.started) {
            (Some(_), _) => Self::Stop,
            (None, Some(_)) => Self::Run,
            (None, None) => Self::Prepare,
        }
    }

    fn for_resource(process: &Process) -> Self {
        match process.stop_reason {
            Some(_) => Self::Stop,
            None => Self::Run,
        }
    }

    fn desired(self) -> Desired {
        match self {
            Self::Prepare | Self::Run => Desired::Run,
            Self::Stop => Desired::Stop,
        }
    }
}

fn assignment(
    Version {
        state, services, ..
    }: &Version,
    id: FrontendId,
) -> Option<Assignment> {
    if let Some((resource, process)) = state.resource_process(id) {
        return resource::assignment(state, resource, process);
    }
    let Some(frontend) = state.frontends.get(&id) else {
        return job::assignment(state, state.jobs.get(id)?);
    };
    let (key, service) = (&frontend.loaded, &frontend.service);
    let loaded = state.loaded.get(key)?;
    let build = state.builds.get(&loaded.build)?;
    let derive = || {
        service_assignment(
            state,
            key,
            build,
            &loaded.manifest,
            &loaded.variables,
            service,
        )
    };
    let mut base = services
        .lock()
        .unwrap_or_else(PoisonError::into_inner)
        .entry((key.clone(), service.clone()))
        .or_insert_with(derive)
        .clone()?;
    let (manifest, node) = (&loaded.manifest, frontend.node);
    base.mounts = mounts::resolve(state, key, manifest, service, node);
    if let Some(environment) = state.environments.get(&key.environment) {
        base.limits = Limits {
            pids: base.limits.pids,
            open_files: base.limits.open_files,
            ..loaded.limits(service, &environment.settings).into()
        };
    }
    // The request goes to the address of the health check, with its scheme.
    let serves_pages = |it: &Service| {
        it.public()
            && !it.uses_http2()
            && base.health.port.is_none()
            && base.health.tls == it.runtime.tls
    };
    if manifest.services.get(service).is_some_and(serves_pages) {
        base.health.home_page = state.home_page_check(frontend);
    }
    if let Some(conversion) = state.sealing(frontend) {
        conversion.seal(&mut base);
    }
    Some(Assignment {
        id,
        release_name: loaded.name.clone(),
        // The number of the frontend within its service. `incarnation` counts the frontends that
        // have had that number.
        slot: frontend.slot,
        incarnation: u32::try_from(frontend.incarnation).unwrap_or(u32::MAX),
        desired: Instruction::for_frontend(frontend).desired(),
        ..base
    })
}

/// Returns the part of an assignment that all frontends of a service share. The caller sets the id.
fn service_assignment(
    state: &State,
    key: &LoadedKey,
    build: &Build,
    manifest: &Manifest,
    variables: &Variables,
    name: &ServiceName,
) -> Option<Assignment> {
    let service = manifest.services.get(name)?;
    let kept = state
        .loaded
        .get(key)
        .and_then(|it| state.builds.get(it.kept_images.get(name)?));
    let image_build = kept.unwrap_or(build);
    let image = image_build.image_of(name);
    let (options, program) = (
        &service.runtime.container,
        manifest.program(service, variables),
    );
    let environment = state.environments.get(&key.environment);
    let release = Dependencies {
        environment: &key.environment,
        manifest,
        variables,
    };
    let mut variables = link::variables(state, build, release, name);
    variables.text = commit_variable(build)
        .into_iter()
        .filter(|_| !options.docker_defaults)
        .chain(variables.text)
        .collect();
    let main_image = image.map(|image| AssignedImage {
        config: image_config(image, service, &program, &variables.with_placeholders()),
        ..assigned_image(state, image_build, image)
    });
    Some(Assignment {
        app: state.stored_key(&key.environment).app.to_string(),
        renamed_app: environment
            .filter(|it| it.stored_app.is_some())
            .map(|it| it.key.app.to_string()),
        environment: key.environment.name.to_string(),
        environment_created_unix_ms: environment.map_or(0, |environment| environment.created.0),
        release_id: key.release.to_string(),
        service: name.to_string(),
        command: program.command,
        exact: options.docker_defaults,
        stateful: service.is_stateful(),
        extra_hosts: options.extra_hosts.clone(),
        // Servers such as RabbitMQ find their data by the host name.
        hostname: options
            .hostname
            .clone()
            .or(service.is_stateful().then(|| name.to_string()))
            .unwrap_or_default(),
        variables: variables.text,
        local_variables: variables.local,
        wants_port: service.port.is_some(),
        health: command_check(service, program.health_command, image).unwrap_or_else(|| {
            HealthCheck {
                awaits_listener: manifest.is_server(name)
                    || service.port.is_none() && state.is_undeclared_server(&key.environment, name),
                ..health_check(service)
            }
        }),
        termination_grace: service.termination_grace.into(),
        drain: state.drain_time_for_calls(key, name).into(),
        limits: Limits {
            pids: options.max_processes,
            open_files: options.max_open_files,
            ..service.limits.into()
        },
        gpus: service.requests.gpus.unwrap_or(0),
        build_id: build.id.to_string(),
        build_description: build.message.clone(),
        init_step: service.init_step.clone(),
        post_start: service.lifecycle.post_start.clone(),
        pre_stop: service.lifecycle.pre_stop.clone(),
        liveness: service.liveness.as_ref().map(|check| RepeatedCheck {
            port: service.extra_port_number(check.port.as_ref()),
            tls: service.checks_with_tls(check.port.as_ref()),
            ..repeated_check(Some(&check.path), check.timings)
        }),
        startup: service.startup.as_ref().map(|check| RepeatedCheck {
            port: service.extra_port_number(check.port.as_ref()),
            tls: service.checks_with_tls(check.port.as_ref()),
            ..repeated_check(check.path.as_ref(), check.timings)
        }),
        agent: service.agent,
        singleton: service.singleton,
        image: main_image,
        init_image: build
            .init_image_of(name)
            .map(|it| assigned_image(state, build, it)),
        manifest_port: service.port.as_ref().map(|port| port.number),
        ports: service.extra_ports(),
        directory: service
            .runtime
            .directory
            .clone()
            .filter(|_| image.is_none())
            .unwrap_or_default(),
        init: service.init,
        check_host: environment
            .filter(|_| service.public())
            .map(|environment| {
                let release = state.releases.get(&key.release);
                let proved = release.and_then(|it| it.check_hosts.get(name).cloned());
                proved.unwrap_or_else(|| route::public_host(state, environment, name, service))
            })
            .unwrap_or_default(),
        security: service.runtime.security.clone(),
        privileged: service.runtime.privileged,
        ..Assignment::new(FrontendId(0), code(state, build))
    })
}

fn commit_variable(build: &Build) -> BTreeMap<String, String> {
    let commit = build.commit.iter();
    commit
        .map(|id| (COMMIT_VARIABLE.to_owned(), id.to_string()))
        .collect()
}

/// Describes the archive with the files of a plain process.
fn code(state: &State, build: &Build) -> Artefact {
    Artefact {
        modified: Some(build.created),
        ..artefact(state, &build.digest, build.size, &build.replicas)
    }
}

/// Describes an artefact and where to download it: all control nodes, starting with `replicas`,
/// which are known to have it. The others may have copied it by the time the worker asks.
pub(crate) fn artefact(
    state: &State,
    digest: &Digest,
    size: u64,
    replicas: &OrdSet<NodeId>,
) -> Artefact {
    let mut nodes: Vec<&Node> = state.nodes_with(Role::Control).collect();
    nodes.sort_by_key(|node| !replicas.contains(&node.id));
    Artefact {
        digest: digest.clone(),
        size_bytes: size,
        replicas: nodes.iter().map(|node| node.address.clone()).collect(),
        modified: None,
    }
}

fn assigned_image(state: &State, build: &Build, image: &Image) -> AssignedImage {
    let layers = image.layers.iter().filter_map(|layer| build.layer(layer));
    AssignedImage {
        config: image.config.clone(),
        layers: layers
            .map(|layer| artefact(state, &layer.digest, layer.size, &layer.replicas))
            .collect(),
    }
}

/// Returns the configuration of an image with the service's overrides, so that sessions and jobs
/// get them too.
pub(crate) fn image_config(
    image: &Image,
    service: &Service,
    program: &Program,
    variables: &BTreeMap<String, String>,
) -> Arc<str> {
    let options = &service.runtime.container;
    let overrides = program.entrypoint.is_some()
        || [&options.user, &options.working_dir, &options.stop_signal]
            .iter()
            .any(|it| it.is_some());
    let Some(Ok(mut config)) = overrides.then(|| ImageConfig::parse(image.config.as_bytes()))
    else {
        return image.config.clone();
    };
    let port = service.port.as_ref().map(|port| port.number.to_string());
    let value = |name: &str| match name {
        "PORT" => port.as_deref(),
        _ => {
            let of_image = config.env.iter().find(|(set, _)| set == name);
            let value = variables.get(name).or(of_image.map(|(_, value)| value));
            value.map(String::as_str)
        }
    };
    let entrypoint = program.entrypoint.as_ref().and_then(|run| match run {
        Run::Argv(words) if options.docker_defaults => Some(words.clone()),
        _ => run.arguments(&[], value).ok(),
    });
    if let Some(entrypoint) = entrypoint {
        if !entrypoint.is_empty() {
            config.cmd.clear();
        }
        config.entrypoint = entrypoint;
    }
    config.user = options.user.clone().unwrap_or(config.user);
    config.working_dir = options.working_dir.clone().unwrap_or(config.working_dir);
    config.stop_signal = options.stop_signal.clone().or(config.stop_signal);
    config.to_json().into()
}

/// Returns the check of `health.command`, or else that of the image.
fn command_check(
    service: &Service,
    command: Option<Vec<String>>,
    image: Option<&Image>,
) -> Option<HealthCheck> {
    let Some(argv) = command else {
        return image_health_check(service, image?);
    };
    Some(HealthCheck {
        kind: CheckKind::Command,
        argv,
        retries: service.runtime.container.health_retries.unwrap_or(3),
        tls: false,
        awaits_app: false,
        ..health_check(service)
    })
}

/// Returns the HEALTHCHECK of the image, unless the manifest has its own check.
fn image_health_check(service: &Service, image: &Image) -> Option<HealthCheck> {
    if service.runtime.overrides_healthcheck {
        return None;
    }
    let check = ImageConfig::parse(image.config.as_bytes())
        .ok()?
        .healthcheck?;
    // Docker marks a container unhealthy after this time without a successful check.
    let unhealthy_after = check
        .interval
        .saturating_mul(check.retries)
        .saturating_add(check.start_period);
    Some(HealthCheck {
        kind: CheckKind::Command,
        path: String::new(),
        port: None,
        tls: false,
        interval: check.interval,
        timeout: check.timeout,
        start_deadline: unhealthy_after.max(service.health.start_deadline.into()),
        argv: check.argv,
        retries: check.retries,
        awaits_app: false,
        awaits_listener: false,
        home_page: None,
    })
}

fn health_check(service: &Service) -> HealthCheck {
    let health = &service.health;
    let (kind, path) = match (health.port.as_ref().or(service.port.as_ref()), &health.path) {
        // Without a port, the process counts as healthy after it has run for a moment.
        (None, _) => (CheckKind::Uptime, None),
        (Some(_), _) if health.grpc => (CheckKind::Grpc, None),
        (Some(_), Some(path)) => (CheckKind::Http, Some(path)),
        (Some(_), None) => (CheckKind::Tcp, None),
    };
    HealthCheck {
        kind,
        path: path.cloned().unwrap_or_default(),
        port: service.extra_port_number(health.port.as_ref()),
        tls: service.checks_with_tls(health.port.as_ref()),
        interval: health.interval.into(),
        timeout: health.timeout.into(),
        start_deadline: health.start_deadline.into(),
        awaits_app: kind == CheckKind::Tcp
            && service.public()
            && !service.uses_http2()
            && !service.runtime.overrides_healthcheck,
        ..HealthCheck::default()
    }
}

fn repeated_check(path: Option<&String>, timings: Timings) -> RepeatedCheck {
    RepeatedCheck {
        kind: path.map_or(CheckKind::Tcp, |_| CheckKind::Http),
        path: path.cloned().unwrap_or_default(),
        port: None,
        tls: false,
        grace: timings.grace.into(),
        interval: timings.interval.into(),
        timeout: timings.timeout.into(),
        success_threshold: timings.success_threshold,
        failure_threshold: timings.failure_threshold,
    }
}

#[cfg(test)]
pub(crate) mod tests;
