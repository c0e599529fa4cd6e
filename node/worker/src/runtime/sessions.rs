//! Finds or starts the session process that runs a client's `fleet exec` command or job.

use fleet_model::ids::FrontendId;
use fleet_proto::v1::{SessionOpen, session_open::Mode};
use fleet_supervisor::ProcessSpec;
use tokio::net::UnixStream;

use super::{Runtime, limits::with_defaults, names::process_id};
use crate::{
    exec::{Error, Target, session_id},
    launch::Launch,
};

impl Runtime {
    /// Connects to the session that `open` names, and starts it first if `open` requests that.
    /// `frontend` is `None` if the frontend is not running. The caller must send `open` on the
    /// returned socket.
    pub async fn open_session(
        &self,
        id: FrontendId,
        frontend: Option<&Launch>,
        open: &SessionOpen,
    ) -> Result<UnixStream, Error> {
        let session = session_id(&open.id)?;
        let process = match &open.mode {
            Some(Mode::Start(command)) => {
                let target = frontend.map(|frontend| self.target(frontend)).transpose()?;
                self.sessions.start(&session, command, target).await?;
                session
            }
            Some(Mode::Resume(_)) => session,
            Some(Mode::Attach(_)) => process_id(id),
            None => return Err(Error::Invalid("open needs one of start, resume and attach")),
        };
        self.sessions.connect(&process).await
    }

    fn target(&self, frontend: &Launch) -> Result<Target, Error> {
        let id = frontend.assignment.id;
        let container = frontend
            .image()
            .map(|_| self.containers.main_keeper_dir(id));
        let mut process = match container {
            Some(_) => ProcessSpec::new(process_id(id), Vec::new()),
            None => self.plain_process(process_id(id), frontend)?,
        };
        process.limits = with_defaults(frontend.assignment.limits, None);
        Ok(Target { process, container })
    }
}
