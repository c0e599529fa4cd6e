//! Authorises the requests of one SSH connection against the replicated state.

use std::{net::IpAddr, sync::Arc};

use fleet_exec::tools::Tool;
use fleet_model::{
    cluster::ssh::{Denied, Destination, SshKey},
    rules::permission::Need,
    team::{Credential, Role},
};
use fleet_proto::v1::SessionCommand;
use fleet_ssh::{Backend, Login, Program, Session};
use tokio::sync::OnceCell;

use super::session;
use crate::{
    auth::{call::Call, caller::Caller},
    context::Context,
    errors::describe,
    git,
    workers::exec,
};

const NO_LFS: &str = "fleet does not store Git LFS content; deploy a checkout with `fleet deploy`, \
    or push without that content with `git push --no-verify`";

pub(super) struct Connection {
    context: Arc<Context>,
    client: IpAddr,
    /// The session id of all port forwards, so that each destination is recorded as only one event.
    forward_id: String,
    /// Set after this connection's first attempt to catch up with the leader's state, even if it
    /// failed.
    caught_up: OnceCell<()>,
}

impl Connection {
    pub(super) fn new(context: Arc<Context>, client: IpAddr) -> Self {
        Self {
            context,
            client,
            forward_id: exec::random_id(),
            caught_up: OnceCell::new(),
        }
    }

    fn begin(&self, login: &Login, action: &'static str) -> Result<(Arc<Call>, SshKey), String> {
        let key = self
            .context
            .state
            .borrow()
            .ssh_keys
            .get(&login.fingerprint)
            .cloned();
        let key = key.ok_or_else(|| Denied::UnknownKey.to_string())?;
        let caller = Caller {
            credential: Credential::SshKey(login.fingerprint.clone()),
            address: self.client.to_string(),
            label: format!("{}@{}", key.name, self.client).into(),
        };
        let call = Call::new(&self.context, caller, action).map_err(|status| describe(&status))?;
        Ok((call.into(), key))
    }

    /// Checks the role of the user, and then the restrictions of the key and the whitelist.
    fn authorize(&self, call: &Call, login: &Login) -> Result<Destination, String> {
        if let Some(Destination { environment, .. }) = &Destination::parse(&login.user) {
            call.require(Need::All(Role::Developer, environment.into()))
                .map_err(|status| describe(&status))?;
        }
        let allowed =
            self.context
                .state
                .borrow()
                .authorize_ssh(&login.fingerprint, &login.user, self.client);
        allowed
            .inspect_err(|_| call.note_refusal())
            .map_err(|denial| denial.to_string())
    }

    /// Returns the reason as an error when the session is no longer allowed. Never returns `Ok`.
    async fn wait_until_denied(&self, call: &Call, login: &Login) -> Result<u32, String> {
        let mut state = self.context.state.clone();
        loop {
            self.authorize(call, login)?;
            state.changed().await.map_err(|_| "the node is stopping")?;
        }
    }
}

impl Backend for Connection {
    async fn accepts(&self, fingerprint: &str) -> bool {
        // Catch up first, because a follower may not have applied a key that was just added.
        // Without a leader the login still succeeds, so that `run` can report the problem.
        self.caught_up
            .get_or_init(|| async { drop(self.context.quorum_read().await) })
            .await;
        self.context
            .state
            .borrow()
            .ssh_keys
            .contains_key(fingerprint)
    }

    async fn revoked(&self, fingerprint: &str) {
        let mut state = self.context.state.clone();
        let _ = state
            .wait_for(|state| !state.ssh_keys.contains_key(fingerprint))
            .await;
    }

    fn may_forward(&self, login: &Login) -> Result<(), String> {
        self.authorize(&self.begin(login, "Ssh.Session")?.0, login)
            .map(drop)
    }

    async fn run(&self, login: &Login, program: Program, session: Session) -> Result<u32, String> {
        self.context
            .quorum_read()
            .await
            .map_err(|error| error.to_string())?;
        let is_push = matches!(program, Program::ReceivePack(_));
        let (call, key) = self.begin(login, if is_push { "Git.Push" } else { "Ssh.Session" })?;
        let is_forward = matches!(program, Program::Forward { .. });
        // With `tool`, `argv` names a helper that is built into fleet, not a program of the app.
        let command = |argv, tool| SessionCommand {
            argv,
            tool,
            ..SessionCommand::default()
        };
        let command = match program {
            Program::ReceivePack(path) => {
                let push = git::receive_pack(
                    &self.context,
                    &key,
                    &login.user,
                    &path,
                    &call,
                    session.stdio,
                );
                return tokio::select! {
                    status = push => Ok(status),
                    denial = call.revoked() => Err(describe(&denial)),
                };
            }
            Program::GitLfs => return Err(NO_LFS.to_owned()),
            Program::Shell => SessionCommand::default(),
            Program::Command(line) => command(vec!["sh".into(), "-c".into(), line], false),
            Program::Sftp => command(vec!["sftp".into()], true),
            Program::Scp(arguments) => command([vec!["scp".into()], arguments].concat(), true),
            Program::Forward { host, port } => Tool::Connect { host, port }.into(),
        };
        let Destination {
            environment,
            target,
        } = self.authorize(&call, login)?;
        let request = exec::Request {
            call: call.clone(),
            environment,
            target,
            protocol: "ssh",
            id: if is_forward {
                self.forward_id.clone()
            } else {
                exec::random_id()
            },
        };
        tokio::select! {
            status = session::run(self.context.clone(), request, command, session, is_forward) => status,
            denial = self.wait_until_denied(&call, login) => denial,
        }
    }
}
