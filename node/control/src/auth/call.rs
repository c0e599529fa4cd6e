//! One action of a caller, through the API, SSH, Git or a webhook: its checks and its audit record.

use std::{
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use fleet_model::{
    Command, Rejection, State, Time,
    command::Code,
    ids::RequestId,
    rules::permission::{Need, Principal},
    team::audit::{self, Record},
    team::{Credential, Scope},
};
use tonic::Status;

use super::caller::Caller;
use crate::{
    context::{CommandOutcome, Context},
    errors::{CommandError, rejected},
};

/// The pause between two batches of [`Context::access_notes`].
const NOTES_INTERVAL: Duration = Duration::from_secs(1);

pub(crate) struct Call {
    context: Arc<Context>,
    pub(crate) caller: Caller,
    /// The verified name.
    pub(crate) user: Arc<str>,
    /// The name for events and releases.
    pub(crate) actor: Arc<str>,
    pub(crate) action: &'static str,
    progress: Mutex<Progress>,
}

#[derive(Default)]
struct Progress {
    /// What the call has required so far. A stream ends when one of these no longer holds.
    needs: Vec<Need>,
    scope: Scope,
    detail: String,
}

impl Call {
    /// # Errors
    /// If the credential is not valid in the state of this node.
    pub(crate) fn new(
        context: &Arc<Context>,
        caller: Caller,
        action: &'static str,
    ) -> Result<Self, Status> {
        let (state, now) = (context.state.borrow(), context.now());
        let principal = Principal::new(&state, &caller.credential, now).map_err(rejected)?;
        if let Some(token) = principal.token.filter(|token| token.is_use_new(now)) {
            context.access_notes.note_use(token.id());
        }
        let actor = if principal.is_user() {
            &principal.name
        } else {
            &caller.label
        };
        Ok(Self {
            context: context.clone(),
            user: principal.name.clone(),
            actor: actor.clone(),
            caller,
            action,
            progress: Mutex::default(),
        })
    }

    /// Continues a sign-in as the user that it has verified.
    pub(crate) fn signed_in_as(&self, user: Arc<str>, detail: &str) -> Self {
        let call = Self {
            context: self.context.clone(),
            caller: self.caller.clone(),
            actor: user.clone(),
            user,
            action: self.action,
            progress: Mutex::default(),
        };
        call.set_detail(detail);
        call
    }

    pub(crate) fn now(&self) -> Time {
        self.context.now()
    }

    pub(crate) fn principal<'a>(&self, state: &'a State) -> Result<Principal<'a>, Status> {
        Principal::new(state, &self.caller.credential, self.now()).map_err(rejected)
    }

    /// The operator token and control nodes have every right, in every state.
    pub(crate) fn is_operator(&self) -> bool {
        matches!(
            self.caller.credential,
            Credential::Operator(_) | Credential::Node(_)
        )
    }

    pub(crate) fn allows(&self, need: &Need) -> bool {
        self.principal(&self.context.state.borrow())
            .is_ok_and(|it| it.allows(need))
    }

    /// Checks `need` now, and for as long as the call lasts. The audit record gets its scope.
    pub(crate) fn require(&self, need: Need) -> Result<(), Status> {
        if let Need::All(_, scope) | Need::Part(_, scope) = &need {
            self.set_scope(scope.clone());
        }
        let checked = self.principal(&self.context.state.borrow())?.check(&need);
        checked.map_err(|refusal| self.refuse(refusal))?;
        let needs = &mut self.lock().needs;
        if !needs.contains(&need) {
            needs.push(need);
        }
        Ok(())
    }

    /// Records a refusal, and returns it.
    pub(crate) fn refuse(&self, refusal: Rejection) -> Status {
        self.note_refusal();
        rejected(refusal)
    }

    pub(crate) fn note_refusal(&self) {
        let record = self.record(Code::PermissionDenied.as_str());
        self.context.access_notes.note_refusal(record);
    }

    /// Returns when the credential has ended, or lacks what the call has required.
    pub(crate) async fn revoked(&self) -> Status {
        let mut states = self.context.state.clone();
        loop {
            let needs = self.lock().needs.clone();
            let checked = self
                .principal(&states.borrow_and_update())
                .and_then(|principal| {
                    needs
                        .iter()
                        .try_for_each(|need| principal.check(need))
                        .map_err(rejected)?;
                    Ok(principal.expires)
                });
            let valid_for = match checked {
                Ok(expires) => expires.map_or(Duration::MAX, |at| at.since(self.now()).into()),
                Err(status) => return status,
            };
            if let Ok(Err(_)) = tokio::time::timeout(valid_for, states.changed()).await {
                return Status::unavailable("the node is stopping");
            }
        }
    }

    pub(crate) fn set_scope(&self, scope: Scope) {
        self.lock().scope = scope;
    }

    pub(crate) fn set_detail(&self, names: &str) {
        let end = names.floor_char_boundary(audit::MAX_DETAIL_BYTES);
        let detail = names[..end].replace(char::is_control, "?");
        self.lock().detail = detail + if end < names.len() { "..." } else { "" };
    }

    /// Commits `command` and its audit record in one entry. A retry with the same `id` returns the
    /// first result.
    pub(crate) async fn submit(
        &self,
        id: &RequestId,
        command: &Command,
    ) -> Result<CommandOutcome, CommandError> {
        let record = Some(self.record(""));
        self.context
            .propose_as(Some(id), &self.actor, record, command)
            .await
    }

    /// Commits the audit record of an action that has no command.
    pub(crate) async fn commit_record(&self) -> Result<(), Status> {
        let record = self.record(audit::OK);
        self.context
            .propose_as(None, &self.actor, None, &record.into())
            .await?;
        Ok(())
    }

    fn record(&self, outcome: &str) -> Record {
        let progress = self.lock();
        Record {
            sequence: 0,
            index: 0,
            at: Time::default(),
            user: self.user.clone(),
            credential: self.caller.credential.clone(),
            address: self.caller.address.clone(),
            action: self.action.to_owned(),
            scope: progress.scope.clone(),
            detail: progress.detail.clone(),
            outcome: outcome.to_owned(),
        }
    }

    fn lock(&self) -> MutexGuard<'_, Progress> {
        self.progress.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

pub(crate) async fn commit_notes(context: Arc<Context>) {
    loop {
        context.access_notes.added.notified().await;
        for command in context.access_notes.take(std::time::Instant::now()) {
            if let Err(error) = context.propose(&command).await {
                tracing::warn!(%error, ?command, "cannot record an access");
            }
        }
        tokio::time::sleep(NOTES_INTERVAL).await;
    }
}
