//! The assignment of a resource's process.

use std::collections::BTreeMap;

use fleet_images::ImageConfig;
use fleet_model::{
    State,
    build::image::Image,
    data::resource::engine::{DATA_PATH, Engine, Runtime, Server, TERMINATION_GRACE},
    data::resource::{Process, Resource},
    data::volume::Volume,
    process::assignment::{Assignment, CheckKind, FixedPort, HealthCheck, Mount, MountSource},
};

use super::{Instruction, artefact, assigned_image};

/// The data directory of a custom resource type, if neither the manifest nor the image names one.
const DEFAULT_PATH: &str = "/data";

pub(super) fn assignment(
    state: &State,
    resource: &Resource,
    process: &Process,
) -> Option<Assignment> {
    let (definition, key) = (&resource.definition, &resource.key.environment);
    let build = state.builds.get(&definition.build)?;
    let image = resource.image(state);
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
        fixed_port: Some(
            resource
                .primary
                .port
                .map_or(FixedPort::Choose, FixedPort::Chosen),
        ),
        health: HealthCheck {
            kind: CheckKind::Tcp,
            start_deadline: fleet_model::process::health::LOAD_DEADLINE.into(),
            ..HealthCheck::default()
        },
        termination_grace: TERMINATION_GRACE,
        limits: definition.limits.into(),
        ..Assignment::new(process.id, artefact)
    };
    let size_bytes = resource.data(state).and_then(Volume::size_to_enforce);
    if let Some(engine) = definition.engine() {
        assignment.command = Some(engine.command());
        assignment.variables = variables(engine, resource, image.is_some(), size_bytes);
        assignment.health = engine.readiness();
    }
    let path = data_path(state, resource);
    // A stopping process gets no mount. The resource's volume may have been replaced since the
    // process started, and a mount would create the new volume on the node of the old process.
    let volume = resource
        .primary
        .volume
        .filter(|_| process.stop_reason.is_none());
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
    if image.is_some() && is_postgres(definition.engine()) {
        let source = MountSource::Empty {
            name: "shm".to_owned(),
            memory: true,
            size_limit: definition.limits.memory_bytes,
        };
        assignment.mounts.push(Mount::new(source, "/dev/shm"));
    }
    Some(assignment)
}

fn is_postgres(engine: Option<Engine>) -> bool {
    matches!(engine, Some(Engine::Postgres | Engine::Postgis))
}

fn variables(
    engine: Engine,
    resource: &Resource,
    has_image: bool,
    volume_bytes: Option<u64>,
) -> BTreeMap<String, String> {
    let definition = &resource.definition;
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
    // The certificate is made here, because the Alpine images have no program for that.
    if is_postgres(Some(engine)) {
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
    declared.or_else(|| first_volume(resource.image(state)?))
}

fn first_volume(image: &Image) -> Option<String> {
    let config = ImageConfig::parse(image.config.as_bytes()).ok()?;
    config.volumes.into_iter().next()
}
