//! All that a handler can reach. Only [`Api::admit`] makes one, for one call, after the check.

mod admission;
mod services;

use std::{
    ops::Deref,
    sync::atomic::{AtomicBool, AtomicU64, Ordering},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use fleet_model::{
    Command, Rejection, State,
    ids::{AppName, EnvironmentKey, RequestId},
    rules::{
        permission::{Need, Principal},
        visibility,
    },
    team::{Role, Scope},
};
use tokio::sync::watch;
use tonic::Status;

use super::{
    request::EnvironmentRequest,
    resolve,
    rule::{Kind, Rule},
};
use crate::{
    auth::call::Call,
    context::{CommandOutcome, Context},
};

/// Implements every service of `fleet.v1`, one per module.
#[derive(Clone)]
pub(super) struct Api(Arc<Inner>);

struct Inner {
    context: Arc<Context>,
    call: Arc<Call>,
    rule: Rule,
    reveals: bool,
    shows_output: AtomicBool,
    /// The current state that the check has read. The first read returns it, so that both resolve
    /// defaults in the same way, with one request to the quorum.
    checked: Mutex<Option<State>>,
    /// The log index of the last command of this call, or 0.
    committed: AtomicU64,
    /// The last view, because streams read often.
    view: Mutex<Option<State>>,
}

impl Deref for Api {
    type Target = Call;

    fn deref(&self) -> &Call {
        &self.0.call
    }
}

impl Api {
    pub(super) fn call(&self) -> Arc<Call> {
        self.0.call.clone()
    }

    /// Returns a state that includes every command committed before the call.
    pub(super) async fn quorum_read(&self) -> Result<State, Status> {
        let checked = lock(&self.0.checked).take();
        Ok(self.view(match checked {
            Some(state) => state,
            None => self.0.context.quorum_read().await?,
        }))
    }

    pub(super) async fn read(&self, stale: bool) -> Result<State, Status> {
        match stale {
            true => Ok(self.local_state()),
            false => self.quorum_read().await,
        }
    }

    pub(super) fn local_state(&self) -> State {
        self.view(self.0.context.local_state())
    }

    /// Reads the state for the response to a committed command. Falls back to the local state
    /// without a quorum, because an error would tell the client that nothing has changed.
    pub(super) async fn read_after_commit(&self) -> State {
        self.forget_checked_state();
        // The commit has already confirmed the quorum.
        if let index @ 1.. = self.0.committed.load(Ordering::Relaxed)
            && self.0.context.has_applied(index).await
        {
            return self.local_state();
        }
        self.quorum_read()
            .await
            .unwrap_or_else(|_| self.local_state())
    }

    pub(super) fn forget_checked_state(&self) {
        lock(&self.0.checked).take();
    }

    pub(super) fn states(&self) -> States {
        States(self.clone(), self.0.context.state.clone())
    }

    fn view(&self, state: State) -> State {
        let Some(role) = self.0.rule.view().filter(|_| !self.is_operator()) else {
            return state;
        };
        let mut last = lock(&self.0.view);
        last.take_if(|view| view.index != state.index);
        let compute = || {
            self.principal(&state)
                .map(|it| visibility::view(&it, role))
                .unwrap_or_default()
        };
        last.get_or_insert_with(compute).clone()
    }

    pub(super) async fn commit(
        &self,
        id: &RequestId,
        command: Command,
    ) -> Result<CommandOutcome, Status> {
        if self.0.rule.kind != Kind::Change {
            return Err(Status::internal("the rule of this method allows no change"));
        }
        if let Some((key, requested)) = command.requested_build() {
            self.require_that(|it| it.check_run(&key, requested))?;
        }
        self.forget_checked_state();
        let outcome = self.submit(id, &command).await?;
        self.0.committed.store(
            if outcome.repeated { 0 } else { outcome.index },
            Ordering::Relaxed,
        );
        Ok(outcome)
    }

    /// Applies a rule that depends on parts of the state which the caller may not see.
    pub(super) fn require_that(
        &self,
        rule: impl FnOnce(&Principal<'_>) -> Result<(), Rejection>,
    ) -> Result<(), Status> {
        if self.is_operator() {
            return Ok(());
        }
        let checked = rule(&self.principal(&self.0.context.local_state())?);
        checked.map_err(|refusal| self.refuse(refusal))
    }

    /// Reads the current state and resolves the app of a mutation.
    pub(super) async fn target_app(&self, app: &str) -> Result<(State, AppName), Status> {
        let state = self.quorum_read().await?;
        let app = resolve::app(&state, app)?;
        Ok((state, app))
    }

    /// Reads the current state and resolves the named or default environment of a mutation.
    pub(super) async fn target_environment(
        &self,
        request: &impl EnvironmentRequest,
    ) -> Result<(State, EnvironmentKey), Status> {
        let (_, app, name) = request.common_fields();
        let state = self.quorum_read().await?;
        let key = resolve::environment_or_default(&state, app, name)?;
        Ok((state, key))
    }

    /// Whether the response may have secrets. That is already in the audit log.
    pub(super) fn reveals(&self) -> bool {
        self.0.reveals
    }

    pub(super) fn shows_output(&self) -> bool {
        self.0.shows_output.load(Ordering::Relaxed)
    }

    /// Lets the response quote the output of processes, if the caller meets `need`.
    pub(super) fn show_output_with(&self, need: &Need) {
        self.0
            .shows_output
            .store(self.allows(need), Ordering::Relaxed);
    }

    pub(super) fn is_cluster_admin(&self) -> bool {
        self.is_operator() || self.allows(&Need::CLUSTER_ADMIN)
    }

    pub(super) fn sees_cluster(&self) -> bool {
        self.is_operator() || self.allows(&Need::All(Role::Viewer, Scope::CLUSTER))
    }

    /// Returns the whole node, to a caller from which no part of the state is hidden.
    pub(super) fn cluster(&self) -> Result<&Arc<Context>, Status> {
        if !self.sees_cluster() {
            self.require(Need::All(Role::Viewer, Scope::CLUSTER))?;
        }
        Ok(&self.0.context)
    }
}

/// The changes of what a caller sees.
pub(super) struct States(Api, watch::Receiver<State>);

impl States {
    pub(super) fn latest(&mut self) -> State {
        let state = self.1.borrow_and_update().clone();
        self.0.view(state)
    }

    pub(super) async fn changed(&mut self) -> Result<(), watch::error::RecvError> {
        self.1.changed().await
    }
}

fn lock(state: &Mutex<Option<State>>) -> MutexGuard<'_, Option<State>> {
    state.lock().unwrap_or_else(PoisonError::into_inner)
}
