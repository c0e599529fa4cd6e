//! The assignment of a resource's process.

use std::collections::BTreeMap;

use fleet_images::ImageConfig;
use fleet_model::{
    State,
    build::image::Image,
    data::{
        resource::{
            Definition, Process, Resource,
            engine::{DATA_PATH, Engine, Runtime, Server, TERMINATION_GRACE},
        },
        volume::Volume,
    },
    port::TransportPort,
    process::{
        assignment::{
            Assignment, CheckKind, FixedPort, HealthCheck, LocalVariable, Mount, MountSource,
        },
        replication::{Duty, Member, Mode},
    },
    route::link,
};

use super::{Instruction, artefact, assigned_image};

/// The data directory of a custom resource type, if neither the manifest nor the image names one.
const DEFAULT_PATH: &str = "/data";
/// A standby first copies the whole database. The planner notices if it makes no progress.
const COPY_DEADLINE: std::time::Duration = std::time::Duration::from_secs(48 * 3_600);

pub(super) fn assignment(
    state: &State,
    resource: &Resource,
    process: &Process,
) -> Option<Assignment> {
    let definition = process.outdated.as_deref().unwrap_or(&resource.definition);
    let (key, instance) = (
        &resource.key.environment,
        resource.instance(resource.member_of(process.id)),
    );
    let build = state.builds.get(&definition.build)?;
    let image = definition.image(state);
    let artefact = artefact(state, &build.digest, build.size, &build.replicas);
    let mut assignment = Assignment {
        app: state.stored_key(key).app.to_string(),
        environment: key.name.to_string(),
        environment_created_unix_ms: state.environments.get(key)?.created.0,
        service: resource.service_name(),
        desired: Instruction::for_resource(process).desired(),
        image: image.map(|image| assigned_image(state, build, image)),
        init: true,
        wants_port: true,
        manifest_port: image.map(|_| definition.port),
        fixed_port: Some(instance.port.map_or(FixedPort::Choose, FixedPort::Chosen)),
        health: HealthCheck {
            kind: CheckKind::Tcp,
            start_deadline: fleet_model::process::health::LOAD_DEADLINE.into(),
            ..HealthCheck::default()
        },
        termination_grace: TERMINATION_GRACE,
        limits: definition.limits.into(),
        ..Assignment::new(process.id, artefact)
    };
    let size_bytes = instance.data(state).and_then(Volume::size_to_enforce);
    if let Some(engine) = definition.engine() {
        assignment.command = Some(engine.command());
        assignment.variables = variables(engine, resource, definition, image.is_some(), size_bytes);
        assignment.health = engine.readiness();
        if resource.temporary && state.is_for_replay(&resource.key) {
            (assignment.variables).insert("FLEET_REPLAY".to_owned(), "true".to_owned());
            // The check would wait for a server on the port.
            (assignment.wants_port, assignment.manifest_port) = (false, None);
        }
    }
    let path = data_path(state, resource);
    // A stopping process gets no mount. The resource's volume may have been replaced since the
    // process started, and a mount would create the new volume on the node of the old process.
    let volume = instance.volume.filter(|_| process.stop_reason.is_none());
    assignment.mounts.extend(volume.map(|id| Mount {
        exclusive: true,
        size_bytes,
        ..Mount::new(
            MountSource::Volume(id),
            path.as_deref().unwrap_or(DEFAULT_PATH),
        )
    }));
    // Parallel queries of PostgreSQL need more than a container's 64 MiB. A tmpfs takes only what it
    // holds, and that counts towards the memory limit.
    if image.is_some() && definition.is_postgres() {
        let source = MountSource::Empty {
            name: "shm".to_owned(),
            memory: true,
            size_limit: definition.limits.memory_bytes,
        };
        assignment.mounts.push(Mount::new(source, "/dev/shm"));
    }
    if definition.cache {
        // The server still needs a directory for its configuration.
        let source = MountSource::Empty {
            name: "cache".to_owned(),
            memory: false,
            size_limit: None,
        };
        assignment.mounts.push(Mount::new(source, DATA_PATH));
    }
    if let Some(duty) = resource.duty(process) {
        add_role(&mut assignment, resource, duty);
    }
    Some(assignment)
}

/// Sets the variables of `postgres-standby.sh` and `mariadb-standby.sh`. The worker stores each change of
/// them, so after a reboot the server starts with its last duty.
fn add_role(assignment: &mut Assignment, resource: &Resource, duty: Duty) {
    let role = match duty.member {
        _ if duty.mode == Mode::Comparing => "unknown",
        Member::Primary => "primary",
        Member::Standby => "standby",
    };
    let (settings, upstream) = (
        duty.initial_settings(),
        link::upstream(resource, duty.member),
    );
    let port = resource.definition.port;
    let variables = [
        ("FLEET_ROLE", role),
        (
            "FLEET_HAS_DATA",
            if resource.has_served { "true" } else { "" },
        ),
        ("FLEET_STANDBY", &duty.standby_name()),
        ("FLEET_AWAITED", &settings.awaited),
        ("FLEET_ADMITS", &settings.admits.to_string()),
        (
            "FLEET_PRIMARY_HOST",
            if assignment.image.is_some() {
                upstream.name()
            } else {
                "127.0.0.1"
            },
        ),
        ("FLEET_PRIMARY_PORT", &port.to_string()),
    ];
    assignment
        .variables
        .extend(variables.map(|(name, value)| (name.to_owned(), value.to_owned())));
    let volume = resource.instance(duty.member).volume;
    if let Some(volume) = volume.filter(|_| resource.definition.is_mariadb()) {
        let id = volume.0 % u64::from(u32::MAX) + 1;
        (assignment.variables).insert("FLEET_SERVER_ID".to_owned(), id.to_string());
    }
    if assignment.image.is_none() {
        let local = LocalVariable {
            destination: upstream.name().to_owned(),
            port: TransportPort::tcp(port),
            parts: vec![String::new(); 2],
        };
        assignment
            .local_variables
            .insert("FLEET_PRIMARY_PORT".to_owned(), local);
    }
    if duty.member == Member::Standby {
        assignment.health.start_deadline = COPY_DEADLINE;
    }
}

fn variables(
    engine: Engine,
    resource: &Resource,
    definition: &Definition,
    has_image: bool,
    volume_bytes: Option<u64>,
) -> BTreeMap<String, String> {
    let version = definition.version.as_deref();
    // Without an image, the engine runs from the Debian or Ubuntu packages of the node.
    let runtime = match has_image {
        true => Runtime::Image,
        false => Runtime::Packages { version },
    };
    let server = Server {
        password: resource.required_password(),
        memory_bytes: definition.limits.memory_bytes,
        volume_bytes,
        settings: &definition.settings,
    };
    let mut variables = engine.variables(runtime, &server);
    if definition.cache {
        variables.insert("FLEET_CACHE".into(), "true".into());
    }
    if let Some(database) = definition.own_database() {
        variables.insert("FLEET_DATABASE".into(), database.into());
    }
    if resource.rotation > 0 {
        variables.insert("FLEET_ROTATION".into(), resource.rotation.to_string());
    }
    if resource.is_sealed {
        variables.insert("FLEET_SEALED".into(), "true".into());
        variables.insert("FLEET_ADMITS".into(), "false".into());
    }
    // The certificate is made here, because the Alpine images have no program for that.
    if engine.is_postgres() {
        match fleet_trust::self_signed_pem(&resource.service_name()) {
            Ok(pem) => drop(variables.insert("FLEET_TLS_PEM".to_owned(), pem)),
            Err(error) => tracing::warn!(%error, "cannot make the certificate of a resource"),
        }
    }
    variables
}

/// Returns a warning if neither the manifest nor the image specifies where a resource of a custom
/// type writes its data.
pub(crate) fn data_path_warning(state: &State, resource: &Resource) -> Option<String> {
    data_path(state, resource).is_none().then(|| {
        format!(
            "resource {} keeps only the files in {DEFAULT_PATH}, because its image has no VOLUME; \
             set options.path to its data directory",
            resource.key.name
        )
    })
}

fn data_path(state: &State, resource: &Resource) -> Option<String> {
    let definition = &resource.definition;
    if definition.engine().is_some() {
        return Some(DATA_PATH.to_owned());
    }
    let declared = definition.path.clone();
    declared.or_else(|| first_volume(definition.image(state)?))
}

fn first_volume(image: &Image) -> Option<String> {
    let config = ImageConfig::parse(image.config.as_bytes()).ok()?;
    config.volumes.into_iter().next()
}
