//! The assignment of a resource's process.

use fleet_images::ImageConfig;
use fleet_model::{
    State,
    build::image::Image,
    data::resource::engine::{DATA_PATH, Runtime, TERMINATION_GRACE},
    data::resource::{Process, Resource},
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
        app: key.app.to_string(),
        environment: key.name.to_string(),
        environment_created_unix_ms: state.environments.get(key)?.created.0,
        service: resource.service_name(),
        desired: Instruction::for_resource(process).desired(),
        image: image.map(|image| assigned_image(state, build, image)),
        init: true,
        wants_port: true,
        manifest_port: image.map(|_| definition.port),
        fixed_port: Some(resource.port.map_or(FixedPort::Choose, FixedPort::Chosen)),
        health: HealthCheck {
            kind: CheckKind::Tcp,
            start_deadline: fleet_model::process::health::LOAD_DEADLINE.into(),
            ..HealthCheck::default()
        },
        termination_grace: TERMINATION_GRACE,
        limits: definition.limits.into(),
        ..Assignment::new(process.id, artefact)
    };
    if let Some(engine) = definition.engine() {
        let version = definition.version.as_deref();
        // Without an image, the engine runs from the Debian or Ubuntu packages of the node.
        let runtime = image.map_or(Runtime::Packages { version }, |_| Runtime::Image);
        assignment.command = Some(engine.command());
        assignment.variables = engine.variables(runtime, resource.password.as_str());
        assignment.health = engine.readiness();
    }
    let path = data_path(state, resource);
    // A stopping process gets no mount. The resource's volume may have been replaced since the
    // process started, and a mount would create the new volume on the node of the old process.
    let volume = resource.volume.filter(|_| process.stop_reason.is_none());
    assignment.mounts.extend(volume.map(|id| Mount {
        exclusive: true,
        ..Mount::new(
            MountSource::Volume(id),
            path.as_deref().unwrap_or(DEFAULT_PATH),
        )
    }));
    Some(assignment)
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
