//! Builds with a running Docker engine.

use std::process::Command;

use fleet_images::archive::Archive;

use super::inputs::{self, Inputs};
use super::process;
use crate::error::{Error, WithPath as _};
use crate::{Record, cache, output, sha256};

/// Returns the version of the engine, or `None` if no engine runs or it cannot use BuildKit.
pub(super) fn version() -> Option<String> {
    process::probe(
        "docker",
        &["version", "--format=Docker {{.Server.Version}}"],
    )
    .filter(|version| !needs_buildx(version) || has_buildx())
}

/// Whether the buildx plugin is installed, which BuildKit needs since Docker 23. Plugins in
/// `~/.docker` do not count, because builds use another configuration directory.
fn has_buildx() -> bool {
    process::probe("docker", &["--config=/nonexistent", "buildx", "version"]).is_some()
}

fn needs_buildx(version: &str) -> bool {
    let major = version.split([' ', '.']).find_map(|word| word.parse().ok());
    major >= Some(23_u32)
}

pub(super) fn build(inputs: &Inputs) -> Result<Record, Error> {
    let job = inputs.job;
    let docker = |arguments: &[&str]| {
        let mut command = Command::new("docker");
        command
            .env("DOCKER_BUILDKIT", "1")
            .env("DOCKER_CONFIG", &inputs.directory)
            .args(arguments);
        command
    };
    // The tag contains a hash of this node's cache path, because several nodes can share an engine.
    // One tag for each service is enough, because a node builds one image of an app at a time.
    let tag = format!(
        "fleet-build:{:.16}",
        sha256(format!("{} {}", job.cache.display(), inputs.spec.cache_key))
    );
    let remove_image = || drop(process::capture("docker", docker(&["rmi", &tag])));
    // A killed build may have left its image. BuildKit keeps its cache without it.
    remove_image();
    let mut build = docker(&["build", "--progress=plain", "--tag", &tag]);
    build.args(inputs.spec.no_cache.then_some("--pull"));
    let spec = inputs.spec;
    build.args(
        spec.args
            .iter()
            .map(|(name, value)| format!("--build-arg={name}={value}")),
    );
    build.args(spec.target.iter().map(|stage| format!("--target={stage}")));
    let (_, ignore_rules) = inputs::ignore_file(spec)?.unwrap_or_default();
    // The engine has one cache for all builds, whose keys lack the values of secrets.
    build.args((!spec.secrets.is_empty()).then_some("--no-cache"));
    build.arg(format!(
        "--build-arg=BUILDKIT_CACHE_MOUNT_NS={}",
        spec.cache()
    ));
    let unchanged = |name: &str, _: &str| name.to_owned();
    inputs.complete(
        &mut build,
        &inputs.text,
        &ignore_rules,
        &spec.context,
        unchanged,
    )?;
    process::stream("docker", build, inputs, |_| None)?;

    let path = job.output.join("image.tar");
    let mut save = docker(&["save", &tag, "--output"]);
    save.arg(&path);
    let saved = process::stream("docker", save, inputs, |_| None);
    remove_image();
    saved?;

    let archive = Archive::open(&path)?;
    let config = archive.raw_config();
    let new_layers = output::missing_layers(job, &output::parse_config(config)?)
        .iter()
        .map(|(_, id)| output::write_layer(&job.output, id, |blob| archive.encode_layer(id, blob)))
        .collect::<Result<_, _>>()?;
    cache::remove(&path).with_path(&path)?;
    Ok(Record {
        config: String::from_utf8_lossy(config).into_owned(),
        // Only a pulled image has a reference that is pinned to a digest.
        pinned: None,
        new_layers,
    })
}
