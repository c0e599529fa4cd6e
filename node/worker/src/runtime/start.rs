//! Turns a [`Launch`] into a process of the supervisor.
//!
//! A launch is either the main process of a frontend or job, or a step.

use fleet_container::gpu::Gpu;
use fleet_model::process::assignment::{Mount, MountSource};
use fleet_supervisor::{Cgroups, ProcessInfo, ProcessSpec};

use super::{
    Runtime, command, directories::failed, gpus, limits::with_defaults, mounts::uid_owner, ports,
};
use crate::{
    error::{RuntimeError, blocking},
    launch::Launch,
    process_ids::{process_id, step_id},
};

impl Runtime {
    /// Starts a main process with its mounts and GPUs, and returns after its exec. It may have
    /// exited by then.
    pub async fn launch(&self, launch: &Launch) -> Result<ProcessInfo, RuntimeError> {
        self.create_mounts(launch).await?;
        if launch.assignment.gpus == 0 {
            return self.start(self.prepare(launch)?).await;
        }
        let _choosing = self.choosing_gpus.lock().await;
        let gpus = self.choose_gpus(launch).await?;
        self.start(self.process_spec(launch, &gpus)?).await
    }

    /// Creates the directories of a process and allocates its uid. Starts nothing.
    pub fn prepare(&self, launch: &Launch) -> Result<ProcessSpec, RuntimeError> {
        self.process_spec(launch, &[])
    }

    fn process_spec(&self, launch: &Launch, gpus: &[Gpu]) -> Result<ProcessSpec, RuntimeError> {
        let assignment = &launch.assignment;
        let id = assignment.id;
        let name = launch
            .step
            .map_or_else(|| process_id(id), |step| step_id(id, step));
        let is_main = launch.step.is_none();
        let mut process = match launch.image() {
            None => {
                let command = launch.command().ok_or_else(command::empty)?;
                let mut process = self.plain_process(name, launch)?;
                process.argv = command::argv(command, launch.is_literal(), &process.env)?;
                command::check_script(command, &process.cwd)?;
                process.port_redirects = ports::redirects(launch, command);
                process
            }
            // Without a cgroup, a container would outlive `fleetd keep`, the process that runs it,
            // if that is killed.
            Some(_) if self.capabilities.cgroups == Cgroups::None => {
                let problem = &self.capabilities.cgroup_problem;
                return Err(RuntimeError::Permanent(format!(
                    "containers need cgroups, but {problem}"
                )));
            }
            Some(image) => {
                let binds = self.mounts.binds(assignment);
                let process = self.containers.process(name, launch, image, binds, gpus)?;
                self.layers
                    .starting(assignment)
                    .map_err(failed("write to", &self.containers.directory(id)))?;
                process
            }
        };
        self.mounts.add_claims_and_tmpfs(launch, &mut process);
        process.claims.extend(gpus.iter().map(gpus::claim));
        process.limits = with_defaults(assignment.limits);
        process.stop_grace = assignment.termination_grace;
        process.singleton = assignment.singleton;
        if let Some(job) = assignment.job.filter(|_| is_main) {
            process = self.sessions.job(process, job, launch.image().is_some());
        }
        Ok(process)
    }

    /// Checks that the node allows the privileged mode and host paths that a frontend requests, and
    /// creates the sources of its mounts.
    pub(super) async fn create_mounts(&self, launch: &Launch) -> Result<(), RuntimeError> {
        let assignment = &launch.assignment;
        let is_host = |mount: &Mount| matches!(mount.source, MountSource::Host(_));
        if (assignment.privileged || assignment.mounts.iter().any(is_host))
            && !self.containers.allow_privileged
        {
            return Err(RuntimeError::Permanent(
                "the node allows neither privileged containers nor host paths; set allow_privileged \
                 in its settings"
                    .into(),
            ));
        }
        if assignment.mounts.is_empty() {
            return Ok(());
        }
        let user = match launch.image() {
            Some(_) => None,
            None => self.user(&uid_owner(assignment))?,
        };
        self.mounts.nfs.mount(assignment, user).await?;
        let code = crate::artefacts::code_path(&self.code, &assignment.artefact);
        let (mounts, assignment) = (self.mounts.clone(), assignment.clone());
        for parent in blocking(move || mounts.create(&assignment, user, &code)).await? {
            user.map_or(Ok(()), |user| {
                self.directories.allow_traversal(&parent, user)
            })?;
        }
        let (layers, assignment) = (self.layers.clone(), launch.assignment.clone());
        let staged = blocking(move || layers.stage_first_files(&assignment)).await;
        staged.map_err(failed(
            "copy the files of the service to",
            self.mounts.volumes.root(),
        ))
    }
}
