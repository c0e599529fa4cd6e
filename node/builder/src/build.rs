//! Chooses a builder, buildah or Docker, and builds a Dockerfile with it.

mod buildah;
mod docker;
mod inputs;
mod lines;
mod mounts;
mod process;
mod syntax;

use crate::cache::Cache;
use crate::error::Error;
use crate::{BuiltImage, Dockerfile, Job, log, output};
use inputs::Inputs;

/// The builder of this machine with its version, or why there is none.
pub fn detect() -> Result<String, String> {
    require_root()?;
    match buildah::version() {
        Ok(version) => Ok(version.to_string()),
        Err(reason) => docker::version().ok_or(reason),
    }
}

fn require_root() -> Result<(), String> {
    if rustix::process::geteuid().is_root() {
        return Ok(());
    }
    Err("building images requires root; run fleetd as root".to_owned())
}

pub(crate) fn build(job: &Job, cache: &Cache, spec: &Dockerfile) -> Result<BuiltImage, Error> {
    require_root().map_err(Error::NoBuilder)?;
    let text = inputs::read_text(spec, &spec.file)?;
    let for_buildah = buildah::version()
        .map_err(Error::NoBuilder)
        .and_then(|version| Ok((version, buildah::adapt(spec, &text, version)?)));
    let buildah_needs_no_workaround =
        matches!(&for_buildah, Ok((_, adapted)) if !adapted.needs_workaround);
    mounts::enter_namespace()?;
    // Use Docker if buildah cannot build this Dockerfile. If buildah can, but only with a
    // workaround such as rewritten lines, prefer a Docker that supports heredocs and `--link`.
    if !buildah_needs_no_workaround
        && let Some(version) = docker::version()
        && (for_buildah.is_err() || docker::has_current_syntax(&version))
    {
        log(format_args!("Building with {version}"));
        return docker::build(&Inputs::write(job, spec, text)?);
    }
    let (version, adapted) = for_buildah?;
    log(format_args!("Building with {version}"));
    adapted.warnings.iter().for_each(log);
    let spec = Dockerfile {
        target: adapted.target,
        ..spec.clone()
    };
    let built = buildah::build(&Inputs::write(job, &spec, adapted.text)?, cache)?;
    buildah::warn_of_base_volumes(
        &text,
        version,
        &output::parse_config(&built.config)?.volumes,
    );
    Ok(built)
}
