//! Runs the `release` command of a manifest as a job, before the first frontend of a release
//! starts.

use std::sync::Arc;

use super::{Code, Rejection, job};
use crate::{
    State,
    app::environment::ReleaseStep,
    ids::LoadedKey,
    process::job::{Job, JobOptions, JobSpec, Origin},
};

/// Starts the release command, if the manifest has one. The release must already be in
/// `state.loaded`, the releases that run or are starting in an environment. Returns an error while
/// an earlier release command of the environment still runs, so that two migrations never run at
/// the same time.
pub(super) fn start(state: &mut State, key: &LoadedKey, actor: &Arc<str>) -> Result<(), Rejection> {
    let Some(loaded) = state.loaded.get(key) else {
        return Ok(());
    };
    let Some(release) = loaded.manifest.release.clone() else {
        return Ok(());
    };
    let active = state.jobs.active_in(&key.environment);
    if let Some(name) = active
        .filter(|job| job.spec.options.is_release_command)
        .map(Job::name)
        .next()
    {
        let message = format!("an earlier release command still runs as job {name}");
        let hint = format!("wait for it, or stop it: fleet ps stop {name}");
        return Err(Rejection::new(Code::InUse, message).hint(hint));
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
            is_release_command: true,
            ..JobOptions::default()
        },
    };
    let job = job::create(state, spec, &key.release, actor)?;
    if let Some(loaded) = state.loaded.get_mut(key) {
        loaded.release_step = Some(ReleaseStep::Running(job));
    }
    Ok(())
}
