//! Chooses a builder, buildah or Docker, and builds a Dockerfile with it.

mod buildah;
mod context;
mod docker;
mod expand;
mod inputs;
mod lines;
mod mounts;
mod process;
mod sandbox;
mod syntax;

use std::path::Path;

use crate::cache::Cache;
use crate::error::Error;
use crate::{Dockerfile, Job, Record, log};
use inputs::Inputs;
use sandbox::Sandbox;

/// The builder of this machine with its version, or why there is none.
pub fn detect() -> Result<String, String> {
    require_root()?;
    match buildah::version() {
        Ok(version) => Ok(version.to_string()),
        Err(reason) => docker::version().ok_or(reason),
    }
}

/// Like [`detect`], but also has buildah create a container in the directory `scratch`, because
/// only that looks for its helper programs. Docker counts only with `allow_privileged`.
pub fn try_out(scratch: &Path, allow_privileged: bool) -> Result<String, String> {
    require_root()?;
    let docker = || allow_privileged.then(docker::version).flatten();
    match buildah::version() {
        Ok(version) => buildah::try_out(scratch).map(|()| version.to_string()),
        Err(reason) => docker().ok_or(reason),
    }
}

fn require_root() -> Result<(), String> {
    if rustix::process::geteuid().is_root() {
        return Ok(());
    }
    Err("building images requires root; run fleetd as root".to_owned())
}

pub(crate) fn build(job: &Job, cache: &Cache, spec: &Dockerfile) -> Result<Record, Error> {
    require_root().map_err(Error::NoBuilder)?;
    let text = inputs::read_text(spec, &spec.file)?;
    mounts::enter_namespace()?;
    let outcome = buildah::version()
        .map_err(Error::NoBuilder)
        .and_then(|version| {
            log(format_args!("Building with {version}"));
            let sandbox = Sandbox::create(spec.confinement.first_id)?;
            let job = sandbox.mount(job)?;
            let inputs = Inputs::write(&job, spec, text.clone())?;
            buildah::build(&inputs, &sandbox, cache, version)
        });
    // These errors occur before any step has run.
    if let Err(reason @ (Error::NoBuilder(_) | Error::Dockerfile { .. })) = &outcome
        && let Some(version) = docker::version()
    {
        // Otherwise any Dockerfile could leave the sandbox by using syntax that buildah lacks.
        if !spec.confinement.allow_privileged {
            return Err(Error::DockerNotAllowed(reason.to_string()));
        }
        if matches!(reason, Error::Dockerfile { .. }) {
            log(reason);
        }
        log(format_args!("Building with {version}, without confinement"));
        return docker::build(&Inputs::write(job, spec, text)?);
    }
    outcome
}
