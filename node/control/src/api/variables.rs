//! `fleet.v1.Variables`.

use std::{collections::BTreeSet, sync::Arc};

use fleet_model::{
    Command, Detail, State,
    command::VariableChange,
    ids::{EnvironmentKey, ReleaseId},
    reference,
    release::differing,
};
use fleet_proto::v1::{self, variables_server::Variables};
use tonic::{Request, Response, Status};

use super::{actor, message, request_id, resolve};
use crate::{
    Context,
    refusal::{refused, rejected, unread},
};

pub(crate) struct Api(pub(super) Arc<Context>);

#[tonic::async_trait]
impl Variables for Api {
    async fn list(
        &self,
        request: Request<v1::ListVariablesRequest>,
    ) -> Result<Response<v1::ListVariablesResponse>, Status> {
        let asked = message(request);
        let state = self.0.read(asked.stale).await.map_err(unread)?;
        let key = resolve::environment_or_default(&state, &asked.app, &asked.environment)?;
        let environment = reference::environment(&state, &key).map_err(|r| rejected(&r))?;
        let (release, variables) = match asked.release.as_str() {
            "" => (environment.newest.clone(), &environment.variables),
            named => {
                let id =
                    reference::release(&state, environment, named).map_err(|r| rejected(&r))?;
                let found = state.releases.get(&id);
                let found = found.ok_or_else(|| Status::not_found("the release is gone"))?;
                (Some(id), &found.variables)
            }
        };
        let active = environment
            .active
            .as_ref()
            .filter(|_| asked.release.is_empty());
        let active = active.and_then(|id| state.releases.get(id));
        let pending: BTreeSet<_> = active
            .into_iter()
            .flat_map(|active| differing(&active.variables, variables))
            .collect();
        let running = |name: &&Arc<str>| {
            let value = active?.variables.get(*name)?;
            Some((name.to_string(), value.to_string()))
        };
        Ok(Response::new(v1::ListVariablesResponse {
            running: pending.iter().filter_map(running).collect(),
            pending: pending.iter().map(ToString::to_string).collect(),
            app: key.app.to_string(),
            environment: key.name.to_string(),
            release_id: release
                .as_ref()
                .map(ToString::to_string)
                .unwrap_or_default(),
            variables: variables
                .iter()
                .map(|(k, v)| (k.to_string(), v.to_string()))
                .collect(),
            masked: environment.masked.iter().map(ToString::to_string).collect(),
        }))
    }

    async fn set(
        &self,
        request: Request<v1::SetVariablesRequest>,
    ) -> Result<Response<v1::ChangeVariablesResponse>, Status> {
        let asked = message(request);
        let state = self.0.read(false).await.map_err(unread)?;
        let key = resolve::environment_or_default(&state, &asked.app, &asked.environment)?;
        let change = VariableChange {
            set: asked
                .variables
                .iter()
                .map(|(k, v)| (k.as_str().into(), v.as_str().into()))
                .collect(),
            unset: names(&asked.unset),
            replace: asked.replace,
            base: base(asked.release),
        };
        self.change(&asked.request_id, key, change).await
    }

    async fn unset(
        &self,
        request: Request<v1::UnsetVariablesRequest>,
    ) -> Result<Response<v1::ChangeVariablesResponse>, Status> {
        let asked = message(request);
        let state = self.0.read(false).await.map_err(unread)?;
        let key = resolve::environment_or_default(&state, &asked.app, &asked.environment)?;
        let change = VariableChange {
            unset: names(&asked.names),
            base: base(asked.release),
            ..VariableChange::default()
        };
        self.change(&asked.request_id, key, change).await
    }

    async fn mask(
        &self,
        request: Request<v1::MaskVariablesRequest>,
    ) -> Result<Response<v1::MaskVariablesResponse>, Status> {
        let asked = message(request);
        let id = request_id(&asked.request_id)?;
        let state = self.0.read(false).await.map_err(unread)?;
        let key = resolve::environment_or_default(&state, &asked.app, &asked.environment)?;
        let command = Command::SetMasked {
            environment: key.clone(),
            set: names(&asked.mask),
            unset: names(&asked.unmask),
        };
        let outcome = self.0.ask(&id, &actor(), &command).await.map_err(refused)?;
        Ok(Response::new(v1::MaskVariablesResponse {
            receipt: Some(resolve::receipt(&outcome, &key)),
        }))
    }
}

impl Api {
    async fn change(
        &self,
        request: &str,
        key: EnvironmentKey,
        change: VariableChange,
    ) -> Result<Response<v1::ChangeVariablesResponse>, Status> {
        let id = request_id(request)?;
        let state = self.0.snapshot();
        // A retry gets its first answer, whatever has been set since.
        if !state.requests.contains_key(&id) {
            change.check_size(&state, &key).map_err(|r| rejected(&r))?;
        }
        let command = Command::SetVariables {
            environment: key.clone(),
            change,
        };
        let outcome = self.0.ask(&id, &actor(), &command).await.map_err(refused)?;
        let Detail::Variables {
            release,
            description,
            forked_inactive,
        } = &outcome.detail
        else {
            return Err(Status::internal(
                "a change was answered with something else",
            ));
        };
        let state = self.0.snapshot();
        let warning = forked_inactive
            .as_ref()
            .and_then(|base| other_code(&state, &key, base));
        let receipt = v1::Receipt {
            release_id: release.to_string(),
            ..resolve::receipt(&outcome, &key)
        };
        Ok(Response::new(v1::ChangeVariablesResponse {
            receipt: Some(resolve::warn(receipt, warning)),
            description: description.clone(),
        }))
    }
}

/// A warning if promoting a change of variables would also deploy other code.
fn other_code(state: &State, key: &EnvironmentKey, base: &ReleaseId) -> Option<String> {
    let active = state.environments.get(key)?.active.as_ref()?;
    let build = |id| state.releases.get(id).map(|release| &release.build);
    (build(base) != build(active)).then(|| {
        let label = state.label(base);
        format!(
            "based on release {label}, which is not what runs in {}",
            key.name
        )
    })
}

fn names(asked: &[String]) -> BTreeSet<Arc<str>> {
    asked.iter().map(|name| name.as_str().into()).collect()
}

/// The release that a change is based on, if one is named.
fn base(asked: String) -> Option<String> {
    Some(asked).filter(|release| !release.is_empty())
}
