//! `fleet.v1.Variables`: the environment variables of apps. Each change creates a release from an
//! existing one, its base. The value of a masked variable is hidden on a terminal.

mod service;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use fleet_manifest::dotenv;
use fleet_model::{
    Command, Detail, State,
    app::environment::Environment,
    app::release::differing,
    command::VariableChange,
    ids::{EnvironmentKey, ReleaseId},
    manifest,
    rules::reference,
    status::{self, notes},
};
use fleet_proto::v1::{self, variables_server::Variables};
use tonic::{Request, Status};

use super::{
    Api, Reply, message, non_empty, or_empty, receipt, reply, request_id, resolve, strings,
};
use crate::errors::invalid_field;
use crate::errors::rejected;

#[tonic::async_trait]
impl Variables for Api {
    async fn list(
        &self,
        call: Request<v1::ListVariablesRequest>,
    ) -> Reply<v1::ListVariablesResponse> {
        let request = message(call);
        let state = self.read(request.stale).await?;
        let environment =
            resolve::existing_environment(&state, &request.app, &request.environment)?;
        let key = &environment.key;
        let (release, variables) = match request.release.as_str() {
            "" => (environment.newest_release.clone(), &environment.variables),
            named => {
                let id = reference::release(&state, environment, named).map_err(rejected)?;
                let record = state.releases.get(&id);
                let record = record.ok_or_else(|| Status::not_found("the release is gone"))?;
                (Some(id), &record.variables)
            }
        };
        let active = environment
            .active
            .as_ref()
            .filter(|_| request.release.is_empty());
        let active = active.and_then(|id| state.releases.get(id));
        // The variables whose value differs from the one in the active release.
        let pending: BTreeSet<_> = active
            .into_iter()
            .flat_map(|active| differing(&active.variables, variables))
            .collect();
        // The value of a variable in the active release.
        let running = |name: &&Arc<str>| {
            let value = active?
                .variables
                .get(*name)
                .filter(|_| self.shows(environment, name))?;
            Some((name.to_string(), value.to_string()))
        };
        let record = release.as_ref().and_then(|id| state.releases.get(id));
        let service = non_empty(request.service).map(|name| {
            service::list(&state, record, &name, variables, |it| {
                self.shows(environment, it)
            })
        });
        let (variables, hidden) = self.split_variables(environment, variables);
        reply(v1::ListVariablesResponse {
            running: pending.iter().filter_map(running).collect(),
            service: service.transpose().map_err(rejected)?,
            pending: strings(&pending),
            app: key.app.to_string(),
            environment: key.name.to_string(),
            release_id: or_empty(release.as_ref()),
            variables,
            hidden,
            masked: strings(&environment.masked_variables),
        })
    }

    async fn set(
        &self,
        call: Request<v1::SetVariablesRequest>,
    ) -> Reply<v1::ChangeVariablesResponse> {
        let request = message(call);
        let target = self.target_environment(&request).await?;
        let mut change = VariableChange {
            set: request
                .variables
                .iter()
                .map(|(k, v)| (k.as_str().into(), v.as_str().into()))
                .collect(),
            unset: names(&request.unset),
            replace: request.replace,
            write_only: request.write_only,
            only_missing: false,
            base: non_empty(request.release),
        };
        let skipped = request.skip_reserved.then(|| change.skip_reserved());
        let skipped = skipped.unwrap_or_default();
        let mut response =
            if !skipped.is_empty() && change.set.is_empty() && change.unset.is_empty() {
                v1::ChangeVariablesResponse::default()
            } else {
                self.change_variables(&request.request_id, target, change)
                    .await?
            };
        for (name, reason) in skipped {
            let warning = format!("{name} was skipped, because it {reason}");
            receipt::warn(response.receipt.get_or_insert_default(), Some(warning));
            response.skipped.push(name.to_string());
        }
        reply(response)
    }

    async fn unset(
        &self,
        call: Request<v1::UnsetVariablesRequest>,
    ) -> Reply<v1::ChangeVariablesResponse> {
        let request = message(call);
        let target = self.target_environment(&request).await?;
        let change = VariableChange {
            unset: names(&request.names),
            base: non_empty(request.release),
            ..VariableChange::default()
        };
        let response = self.change_variables(&request.request_id, target, change);
        reply(response.await?)
    }

    async fn parse(
        &self,
        call: Request<v1::ParseVariablesRequest>,
    ) -> Reply<v1::ParseVariablesResponse> {
        let file = dotenv::File::parse(&message(call).text)
            .map_err(|error| invalid_field("text", error.to_string(), dotenv::HINT))?;
        reply(v1::ParseVariablesResponse {
            warnings: file.warnings().collect(),
            variables: file.variables,
        })
    }

    async fn mask(
        &self,
        call: Request<v1::MaskVariablesRequest>,
    ) -> Reply<v1::MaskVariablesResponse> {
        let request = message(call);
        let id = request_id(&request.request_id)?;
        let (_, key) = self.target_environment(&request).await?;
        let command = Command::SetMasked {
            environment: key.clone(),
            set: names(&request.mask),
            unset: names(&request.unmask),
        };
        let outcome = self.commit(&id, command).await?;
        let receipt = Some(receipt::of_environment(&outcome, &key));
        reply(v1::MaskVariablesResponse { receipt })
    }
}

impl Api {
    pub(super) fn shows(&self, environment: &Environment, name: &str) -> bool {
        self.reveals() && !environment.write_only.contains(name)
    }

    /// Returns the variables that the response can have, and the names of the others.
    pub(super) fn split_variables(
        &self,
        environment: &Environment,
        all: &manifest::Variables,
    ) -> (BTreeMap<String, String>, Vec<String>) {
        let (shown, hidden): (Vec<_>, Vec<_>) = all
            .iter()
            .partition(|(name, _)| self.shows(environment, name));
        let shown = shown
            .into_iter()
            .map(|(name, value)| (name.to_string(), value.to_string()));
        (
            shown.collect(),
            strings(hidden.into_iter().map(|(name, _)| name)),
        )
    }

    async fn change_variables(
        &self,
        id: &str,
        (before, key): (State, EnvironmentKey),
        change: VariableChange,
    ) -> Result<v1::ChangeVariablesResponse, Status> {
        let id = request_id(id)?;
        // Skip the size check on a retry. It must get the result of the first request, even if
        // other variables were set since.
        if !before.cached_responses.contains_key(&id) {
            change.check_size(&before, &key).map_err(rejected)?;
        }
        let command = Command::SetVariables {
            environment: key.clone(),
            change: change.clone(),
        };
        let outcome = self.commit(&id, command).await?;
        let Detail::Variables {
            release,
            description,
            inactive_base,
        } = &outcome.detail
        else {
            return Err(Status::internal("unexpected result of changing variables"));
        };
        let state = self.read_after_commit().await;
        // `inactive_base` is the base of the new release, if that base is not the active release.
        let warning = inactive_base
            .as_ref()
            .and_then(|base| different_code_warning(&state, &key, base));
        let mut receipt = receipt::of_environment(&outcome, &key);
        receipt.release_id = release.to_string();
        receipt::warn(&mut receipt, warning);
        let is_changed = |name: &str| {
            change.replace || change.set.contains_key(name) || change.unset.contains(name)
        };
        receipt::warn_of_outdated_build(&mut receipt, &state, is_changed);
        if let Some(created) = state.releases.get(release) {
            let set: Vec<_> = change.set.keys().map(|name| &**name).collect();
            receipt::warn(
                &mut receipt,
                status::variables::of_change(&state, created, &set),
            );
            let unset = change.unset.iter().map(|name| &**name);
            let named = unset.chain(set).collect();
            let dropped = notes::dropped_variables(&before, created, &named);
            receipt::warn(&mut receipt, dropped.filter(|_| !change.replace));
        }
        receipt
            .notices
            .extend(write_only_notes(&state, &key, &change));
        if !outcome.repeated {
            receipt.notices.extend(not_set(&before, &key, &change));
        }
        Ok(v1::ChangeVariablesResponse {
            receipt: Some(receipt),
            description: description.clone(),
            skipped: Vec::new(),
            needs_promotion: notes::needs_promotion(&state, release),
        })
    }
}

/// Returns a note for each variable to remove that does not exist, which is often a typing error.
fn not_set(before: &State, key: &EnvironmentKey, change: &VariableChange) -> Vec<String> {
    let environment = before.environments.get(key);
    let Some(environment) = environment.filter(|_| change.base.is_none()) else {
        return Vec::new();
    };
    // Do not repeat a malformed name, such as `NAME=VALUE`.
    let note = |name: &Arc<str>| match name.split_once('=') {
        Some((name, _)) => format!("{name} was not removed; give only its name"),
        None => format!("{name} was not set"),
    };
    let names = change.unset.iter();
    let missing = names.filter(|name| !environment.variables.contains_key(*name));
    missing.map(note).collect()
}

/// Returns a warning if promoting a change of variables would also deploy different code.
fn different_code_warning(state: &State, key: &EnvironmentKey, base: &ReleaseId) -> Option<String> {
    let active = state.environments.get(key)?.active.as_ref()?;
    let build = |id| state.releases.get(id).map(|release| &release.build);
    (build(base) != build(active)).then(|| {
        let label = state.release_label(base);
        format!(
            "based on release {label}, which is not what runs in {}",
            key.name
        )
    })
}

fn names(names: &[String]) -> BTreeSet<Arc<str>> {
    names.iter().map(|name| name.as_str().into()).collect()
}

fn write_only_notes(state: &State, key: &EnvironmentKey, change: &VariableChange) -> Vec<String> {
    let Some(environment) = state.environments.get(key) else {
        return Vec::new();
    };
    let note = |name: &Arc<str>| match change.set.contains_key(name) {
        true => (!change.write_only).then(|| format!("{name} stays write-only")),
        false => (change.replace && environment.variables.contains_key(name)).then(|| {
            format!("{name} is write-only, and was kept; to remove it: fleet env unset {name}")
        }),
    };
    environment.write_only.iter().filter_map(note).collect()
}
