//! Finds or starts a session process. It runs one `fleet exec` command or one job, and serves the
//! command's streams on a Unix socket.

use std::path::PathBuf;

use fleet_model::ids::FrontendId;
use fleet_proto::{
    internal::Compressed,
    v1::{SessionOpen, session_open::Mode},
};
use fleet_supervisor::ProcessSpec;
use tokio::net::UnixStream;

use super::{Runtime, limits::with_defaults};
use crate::{
    exec::{Error, Target, session_id},
    launch::Launch,
    process_ids::process_id,
};

impl Runtime {
    /// Connects to the session that `open` names, and starts it first if `open` requests that. `id`
    /// identifies the frontend or the job. `frontend` is `None` if no frontend with this id is
    /// running. The caller must send `open` on the returned socket.
    pub async fn open_session(
        &self,
        id: FrontendId,
        frontend: Option<&Launch>,
        open: &SessionOpen,
        compressed: Compressed,
    ) -> Result<UnixStream, Error> {
        let session = session_id(&open.id)?;
        let process = match &open.mode {
            Some(Mode::Start(command)) => {
                let target = frontend.map(|frontend| self.target(frontend)).transpose()?;
                self.sessions
                    .start(&session, command, compressed, target)
                    .await?;
                session
            }
            Some(Mode::Resume(_)) => session,
            // Attaches to a job, whose main process is the session process.
            Some(Mode::Attach(_)) => process_id(id),
            None => return Err(Error::Invalid("open needs one of start, resume and attach")),
        };
        self.sessions.connect(&process).await
    }

    pub(crate) fn keeper_directory(&self, id: FrontendId) -> PathBuf {
        self.containers.main_keeper_dir(id)
    }

    /// Removes the files of all sessions that have ended.
    pub(crate) async fn forget_ended_sessions(&self) {
        let processes = self.supervisor.list().await.unwrap_or_default();
        if let Err(error) = self.sessions.forget_ended(processes, 0).await {
            tracing::warn!(%error, "cannot remove the ended sessions");
        }
    }

    /// Describes where a command runs: in the container of the frontend if it has one, or else with
    /// the settings of its process.
    fn target(&self, frontend: &Launch) -> Result<Target, Error> {
        let id = frontend.assignment.id;
        let container = frontend
            .image()
            .map(|_| self.containers.main_keeper_dir(id));
        let mut process = match container {
            Some(_) => ProcessSpec::new(process_id(id), Vec::new()),
            None => self.plain_process(process_id(id), frontend)?,
        };
        process.limits = with_defaults(frontend.assignment.limits);
        Ok(Target { process, container })
    }
}
