//! `fleet.v1.Apps`.

use std::collections::HashMap;

use fleet_model::rules::permission::Need;
use fleet_model::{
    Command, State,
    app::{App, environment::LoadedStatus, rollout::Phase},
    command::SnapshotCommand,
    ids::AppName,
};
use fleet_proto::v1::{self, AppStatus, WaitGoal, apps_server::Apps};
use tonic::Request;

use super::{
    Api, Reply, instant, message, or_empty, page, receipt, reply, request_id, resolve, strings,
};

#[tonic::async_trait]
impl Apps for Api {
    async fn create(&self, call: Request<v1::CreateAppRequest>) -> Reply<v1::CreateAppResponse> {
        let request = message(call);
        let id = request_id(&request.request_id)?;
        let name = request.name.clone();
        if let Ok(app) = AppName::parse(&name) {
            self.set_scope((&app).into());
        }
        let taken = self.take_name(&name, None)?;
        let command = match self.is_cluster_admin() {
            true => Command::CreateApp { name },
            false => Command::CreateOwnApp(name, self.user.clone()),
        };
        let outcome = self.commit(&id, command).await?;
        let state = self.quorum_read().await?;
        let created = state
            .apps
            .values()
            .find(|app| app.name.as_str() == request.name);
        let mut receipt = receipt::new(&outcome);
        receipt.app = request.name;
        receipt::warn(&mut receipt, taken);
        reply(v1::CreateAppResponse {
            receipt: Some(receipt),
            app: created.map(|created| app(&state, created, &builds_per_app(&state))),
        })
    }

    async fn list(&self, call: Request<v1::ListAppsRequest>) -> Reply<v1::ListAppsResponse> {
        let request = message(call);
        let state = self.read(request.stale).await?;
        let builds = builds_per_app(&state);
        let rows = state
            .apps
            .values()
            .map(|a| (a.name.to_string(), app(&state, a, &builds)));
        let (apps, next_page_token) = page::paginate(rows, request.page_size, &request.page_token);
        reply(v1::ListAppsResponse {
            apps,
            next_page_token,
        })
    }

    async fn get(&self, call: Request<v1::GetAppRequest>) -> Reply<v1::GetAppResponse> {
        let request = message(call);
        let state = self.read(request.stale).await?;
        let name = resolve::app(&state, &request.app)?;
        let app = state
            .apps
            .get(&name)
            .map(|record| app(&state, record, &builds_per_app(&state)));
        reply(v1::GetAppResponse { app })
    }

    async fn delete(&self, call: Request<v1::DeleteAppRequest>) -> Reply<v1::DeleteAppResponse> {
        let request = message(call);
        let id = request_id(&request.request_id)?;
        let state = self.quorum_read().await?;
        // Accept the name of an unknown app: on a retry the app is already gone, but the state
        // still has the result of the first request.
        let name = match AppName::parse(&request.app) {
            Ok(name) => name,
            Err(_) => resolve::app(&state, &request.app)?,
        };
        let command = if request.no_snapshot {
            SnapshotCommand::DeleteApp(name.clone()).into()
        } else {
            Command::DeleteApp { app: name.clone() }
        };
        let has_data = state.volumes.values().any(|it| it.environment.app == name);
        let outcome = self.commit(&id, command).await?;
        let state = self.read_after_commit().await;
        // The app is removed together with its environments, so the receipt tells the client to
        // wait until one of those environments is gone.
        let environment_to_await = state
            .environments_of(&name)
            .find(|_| state.is_deleting(&name));
        let mut receipt = receipt::of_app(&outcome, &name);
        if has_data {
            super::kept::note_later(&mut receipt);
        }
        let gone = WaitGoal::EnvironmentGone;
        receipt.wait = environment_to_await
            .map(|environment| receipt::wait(gone, &environment.key, "", 0, outcome.index));
        let receipt = Some(receipt);
        reply(v1::DeleteAppResponse { receipt })
    }

    async fn set_locked(
        &self,
        call: Request<v1::SetLockedRequest>,
    ) -> Reply<v1::SetLockedResponse> {
        let request = message(call);
        let id = request_id(&request.request_id)?;
        let (_, app) = self.target_app(&request.app).await?;
        let command = Command::SetLocked {
            app: app.clone(),
            on: request.on,
        };
        let outcome = self.commit(&id, command).await?;
        let receipt = Some(receipt::of_app(&outcome, &app));
        reply(v1::SetLockedResponse { receipt })
    }

    async fn cancel(
        &self,
        call: Request<v1::CancelRolloutRequest>,
    ) -> Reply<v1::CancelRolloutResponse> {
        let request = message(call);
        let id = request_id(&request.request_id)?;
        let (_, key) = self.target_environment(&request).await?;
        let environment = key.clone();
        let command = Command::CancelRollout { environment };
        let outcome = self.commit(&id, command).await?;
        let receipt = Some(receipt::of_release(&outcome, &key, WaitGoal::RolloutOver));
        reply(v1::CancelRolloutResponse { receipt })
    }

    async fn rename(&self, call: Request<v1::RenameAppRequest>) -> Reply<v1::RenameAppResponse> {
        let request = message(call);
        let id = request_id(&request.request_id)?;
        self.require(Need::CreateApps)?;
        let (_, app) = self.target_app(&request.app).await?;
        let taken = self.take_name(&request.name, Some(&app))?;
        let outcome = self
            .commit(&id, Command::RenameApp(app.clone(), request.name.clone()))
            .await?;
        let notices = vec![format!("the hosts and webhooks with {app} keep working until another app gets that name"), "change the name in fleet.yml, scripts and Git remotes; running frontends keep the old APP".to_owned()];
        let mut receipt = v1::Receipt {
            app: request.name,
            notices,
            ..receipt::new(&outcome)
        };
        receipt::warn(&mut receipt, taken);
        reply(v1::RenameAppResponse {
            receipt: Some(receipt),
        })
    }
}

/// The version of the manifest format of Convox, a platform whose manifests fleet accepts.
const GENERATION: u32 = 3;

fn builds_per_app(state: &State) -> HashMap<&str, u32> {
    let mut counts = HashMap::new();
    for build in state.builds.values() {
        *counts.entry(build.app.as_str()).or_default() += 1;
    }
    counts
}

fn app(state: &State, app: &App, builds: &HashMap<&str, u32>) -> v1::App {
    let environments: Vec<_> = state.environments_of(&app.name).collect();
    let default = environments
        .iter()
        .find(|environment| environment.key.name == app.default_environment);
    let updated = environments.iter().map(|e| e.updated).max();
    let active = default.and_then(|environment| environment.active.as_ref());
    v1::App {
        name: app.name.to_string(),
        status: status(state, app).into(),
        release_id: or_empty(active),
        release: or_empty(active.and_then(|id| state.release_name(id))),
        environments: strings(environments.iter().map(|e| &e.key.name)),
        created: Some(instant(app.created)),
        updated: Some(instant(updated.unwrap_or(app.created))),
        locked: app.locked,
        generation: GENERATION,
        builds: builds.get(app.name.as_str()).copied().unwrap_or(0),
    }
}

fn status(state: &State, app: &App) -> AppStatus {
    if state.is_deleting(&app.name) {
        return AppStatus::Deleting;
    }
    let mut status = AppStatus::Running;
    for environment in state.environments_of(&app.name) {
        match state.rollouts.get(&environment.key).map(|r| &r.phase) {
            Some(Phase::Reverting { .. }) => return AppStatus::Rollback,
            // The first release of the environment failed, so there is none to roll back to.
            Some(Phase::Failed { .. }) if environment.active.is_none() => {
                status = AppStatus::Failed;
            }
            Some(phase) if !phase.has_ended() => return AppStatus::Updating,
            _ => {}
        }
    }
    let mut releases = state
        .environments_of(&app.name)
        .flat_map(|it| state.loaded_in(&it.key));
    let loading = releases.any(|(_, it)| it.status == LoadedStatus::Loading);
    if loading { AppStatus::Updating } else { status }
}
