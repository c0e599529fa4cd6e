//! Runs the command of a health check and kills it after a timeout. An error describes why the check
//! failed.

use std::{collections::BTreeSet, io, time::Duration};

use fleet_container::{exec, sockets};
use fleet_model::cause::with_inline_output;
use fleet_model::{ids::FrontendId, process::assignment::HealthCheck};
use fleet_supervisor::ProcessSpec;

use super::{CONTAINER_POLL, Runtime, limits::with_defaults};
use crate::launch::Launch;
use crate::process_ids::check_id;

impl Runtime {
    /// Runs the command in the frontend's container.
    pub async fn exec_check(
        &self,
        id: FrontendId,
        argv: &[String],
        timeout: Duration,
    ) -> Result<(), String> {
        exec::check(&self.containers.main_keeper_dir(id), argv, timeout).await
    }

    /// Waits until the container has started its program. Fails if it ends before that.
    pub(crate) async fn wait_for_program(&self, id: FrontendId) -> Result<(), String> {
        // Errors occur while the supervisor restarts.
        while self
            .wait_for_container(id)
            .await
            .is_err_and(|error| error.is_transient())
        {
            tokio::time::sleep(CONTAINER_POLL).await;
        }
        let directory = self.containers.main_keeper_dir(id);
        exec::wait_until_started(&directory)
            .await
            .map_err(|_| "the container is not running".into())
    }

    /// Runs the command in the sandbox of a frontend that has no container.
    pub(crate) async fn run_check(
        &self,
        frontend: &Launch,
        check: &HealthCheck,
    ) -> Result<(), String> {
        let name = check_id(frontend.assignment.id);
        let process = ProcessSpec {
            argv: check.argv.clone(),
            limits: with_defaults(frontend.assignment.limits),
            ..self
                .plain_process(name.clone(), frontend)
                .map_err(not_run)?
        };
        let ended = tokio::time::timeout(check.timeout, self.launcher.run(process)).await;
        if ended.is_err() {
            self.supervisor.kill(&name).await.map_err(not_run)?;
        }
        // The supervisor starts each name only once. It must forget this name, because the next
        // check uses it again.
        self.supervisor.forget(&name).await.map_err(not_run)?;
        let seconds = check.timeout.as_secs_f32();
        let process = ended.map_err(|_| format!("command timed out after {seconds} s"))?;
        let exit = process.map_err(not_run)?.exit.unwrap_or_default();
        match (exit.code, exit.output.last()) {
            (Some(0), _) => Ok(()),
            (_, Some(line)) => Err(with_inline_output(format_args!("command {exit}"), line)),
            (_, None) => Err(format!("command {exit}")),
        }
    }

    /// Returns the TCP ports on which a container listens, and that other services can reach.
    pub(crate) async fn listening_ports(&self, frontend: &Launch) -> io::Result<BTreeSet<u16>> {
        let assignment = &frontend.assignment;
        let directory = self.containers.main_keeper_dir(assignment.id);
        let extra = frontend.extra_ports.keys().map(|port| port.number);
        let declared = extra.chain(assignment.manifest_port).collect();
        sockets::listening_ports(&directory, &declared).await
    }

    /// Waits until a container listens on any port. It may never do so, so the wait is limited.
    pub(crate) async fn wait_for_listener(&self, frontend: &Launch) {
        const LIMIT: Duration = Duration::from_secs(30);
        const INTERVAL: Duration = Duration::from_millis(200);
        let listening = async {
            while self
                .listening_ports(frontend)
                .await
                .is_ok_and(|it| it.is_empty())
            {
                tokio::time::sleep(INTERVAL).await;
            }
        };
        let _ = tokio::time::timeout(LIMIT, listening).await;
    }
}

fn not_run(error: impl std::error::Error) -> String {
    format!("command did not run: {error}")
}
