//! Runs the `release` command of a manifest as a job, before the first frontend of a release starts.

use std::sync::Arc;

use super::{Rejection, job};
use crate::{
    State,
    environment::ReleaseStep,
    ids::LoadedKey,
    job::{JobOptions, JobSpec, Origin},
};

/// Call it after the release has been added to the loaded ones. A job of an earlier attempt that is
/// still active is awaited instead, so that a migration does not run twice at the same time.
pub(super) fn start(state: &mut State, key: &LoadedKey, actor: &Arc<str>) -> Result<(), Rejection> {
    let Some(loaded) = state.loaded.get(key) else {
        return Ok(());
    };
    let Some(release) = loaded.manifest.release.clone() else {
        return Ok(());
    };
    if let Some(ReleaseStep::Running(_)) = loaded.release_step {
        return Ok(());
    }
    let spec = JobSpec {
        environment: key.environment.clone(),
        service: release.service,
        command: release.command,
        origin: Origin::Command {
            detached: true,
            terminal: None,
        },
        options: JobOptions {
            expand_variables: true,
            ..JobOptions::default()
        },
    };
    let job = job::create(state, spec, &key.release, actor)?;
    if let Some(loaded) = state.loaded.get_mut(key) {
        loaded.release_step = Some(ReleaseStep::Running(job));
    }
    Ok(())
}
