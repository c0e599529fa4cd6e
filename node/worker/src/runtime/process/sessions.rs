//! Finds or starts the session process for a client.

use fleet_proto::v1::{SessionOpen, session_open::Mode};

use super::{
    super::{FrontendKey, FrontendSpec, Program},
    Owner, ProcessRuntime, environment, held_to, process_id, rights,
};
use crate::exec::{Error, Target, session_id};
use fleet_supervisor::{ProcessId, ProcessSpec};

impl ProcessRuntime {
    pub(super) async fn session_process(
        &self,
        id: FrontendKey,
        frontend: Option<FrontendSpec>,
        open: &SessionOpen,
    ) -> Result<ProcessId, Error> {
        let session = session_id(&open.id)?;
        match &open.mode {
            Some(Mode::Start(command)) => {
                let target = frontend.map(|frontend| self.target(frontend)).transpose()?;
                self.sessions.start(&session, command, target).await?;
                Ok(session)
            }
            Some(Mode::Resume(_)) => Ok(session),
            Some(Mode::Attach(_)) => Ok(process_id(id)),
            None => Err(Error::Invalid("open needs one of start, resume and attach")),
        }
    }

    fn target(&self, frontend: FrontendSpec) -> Result<Target, Error> {
        let id = frontend.id;
        let mut process = ProcessSpec::new(process_id(id), Vec::new());
        process.limits = held_to(frontend.limits, None);
        let container = match frontend.program {
            Program::Container(_) => Some(self.containers.main(id)),
            Program::Process {
                code, directory, ..
            } => {
                process.user = self.user(&Owner::Frontend(id))?;
                let own = self.directories.make(id, process.user, &code)?;
                process.sandbox = rights::sandbox(&code, &own, frontend.port);
                process.env = environment(frontend.env, &own);
                process.cwd = directory;
                None
            }
        };
        Ok(Target { process, container })
    }
}
