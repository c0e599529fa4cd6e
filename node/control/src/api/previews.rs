//! `fleet.v1.Previews`.

mod links;
mod settings;

use fleet_model::{
    Command, State,
    app::{environment::Environment, preview::Status as PreviewStatus},
    cause,
    command::PreviewCommand,
    ids::{AppName, EnvironmentKey},
    rules::{permission::Need, previews},
    team::Role,
};
use fleet_proto::v1::{self, WaitGoal, previews_server::Previews};
use tonic::{Request, Status};

use super::{Api, Reply, instant, message, or_empty, receipt, reply, request_id, resolve};
use crate::{errors::invalid, forge};

type Changed = Reply<v1::PreviewResponse>;

#[tonic::async_trait]
impl Previews for Api {
    async fn enable(&self, call: Request<v1::EnablePreviewsRequest>) -> Changed {
        let request = message(call);
        let (state, app) = self.target_app(&request.app).await?;
        let settings = settings::merge(
            self,
            &state,
            &app,
            request.settings.unwrap_or_default(),
            request.token.trim(),
        )
        .await?;
        let command =
            Command::Preview(app.clone(), PreviewCommand::Enable(settings.clone()).into());
        let outcome = self.commit_request(&request.request_id, command).await?;
        let mut receipt = receipt::of_app(&outcome, &app);
        settings::add_notices(&mut receipt, &state, &app, &settings);
        respond(receipt)
    }

    async fn disable(&self, call: Request<v1::DisablePreviewsRequest>) -> Changed {
        let request = message(call);
        let (state, app) = self.target_app(&request.app).await?;
        let command = Command::Preview(app.clone(), PreviewCommand::Disable.into());
        let outcome = self.commit_request(&request.request_id, command).await?;
        let mut receipt = receipt::of_app(&outcome, &app);
        if state.environments_of(&app).any(|it| it.preview.is_some()) {
            receipt.notices.push("the existing previews stay until they expire; to remove one now: fleet preview destroy NAME".to_owned());
        }
        respond(receipt)
    }

    async fn list(
        &self,
        call: Request<v1::ListPreviewsRequest>,
    ) -> Reply<v1::ListPreviewsResponse> {
        let request = message(call);
        let state = self.read(request.stale).await?;
        let app = resolve::app(&state, &request.app)?;
        let enabled = previews::of_app(&state, &app);
        let sees_all = self.allows(&Need::All(Role::Viewer, (&app).into()));
        let mut rows = if sees_all {
            pull_rows(&state, &app)
        } else {
            Vec::new()
        };
        for environment in state
            .environments_of(&app)
            .filter(|it| it.preview.is_some())
        {
            if rows
                .iter()
                .all(|it| it.environment != environment.key.name.as_str())
            {
                rows.push(row(
                    &state,
                    Some(environment),
                    previews::status(&state, environment),
                ));
            }
        }
        reply(v1::ListPreviewsResponse {
            settings: enabled.map(|it| settings::to_api(&it.settings)),
            previews: rows,
            forge_failure: or_empty(enabled.and_then(|it| it.failure.as_ref())),
        })
    }

    async fn create(&self, call: Request<v1::PreviewRequest>) -> Changed {
        self.change_preview(call, Some(WaitGoal::EnvironmentRunning), |key| {
            Ok(PreviewCommand::Create(key.name.to_string()))
        })
        .await
    }

    async fn destroy(&self, call: Request<v1::PreviewRequest>) -> Changed {
        self.change_preview(call, Some(WaitGoal::EnvironmentGone), |key| {
            Ok(PreviewCommand::Destroy(key.name.clone()))
        })
        .await
    }

    async fn reset(&self, call: Request<v1::PreviewRequest>) -> Changed {
        self.change_preview(call, None, |key| {
            let number = key
                .name
                .as_str()
                .strip_prefix("pr-")
                .and_then(|it| it.parse().ok())
                .filter(|it| previews::name_of_pull(*it) == key.name.as_str());
            number.map(PreviewCommand::Reset).ok_or_else(|| {
                invalid(
                    format!("{} belongs to no pull request", key.name),
                    "fleet preview list shows the names",
                )
            })
        })
        .await
    }

    async fn visit(&self, call: Request<v1::VisitRequest>) -> Reply<v1::AccessLink> {
        reply(links::visit(
            self,
            &self.quorum_read().await?,
            &message(call),
        )?)
    }

    async fn share(&self, call: Request<v1::ShareRequest>) -> Reply<v1::AccessLink> {
        reply(links::share(
            self,
            &self.quorum_read().await?,
            &message(call),
        )?)
    }
}

impl Api {
    async fn change_preview(
        &self,
        call: Request<v1::PreviewRequest>,
        goal: Option<WaitGoal>,
        command: fn(&EnvironmentKey) -> Result<PreviewCommand, Status>,
    ) -> Changed {
        let request = message(call);
        let (_, app) = self.target_app(&request.app).await?;
        let name = fleet_model::ids::EnvironmentName::parse(&request.environment)
            .map_err(|it| invalid(it.to_string(), "use a name such as pr-12"))?;
        let key = EnvironmentKey { app, name };
        let id = request_id(&request.request_id)?;
        let command = Command::Preview(key.app.clone(), command(&key)?.into());
        let outcome = self.commit(&id, command).await?;
        respond(v1::Receipt {
            wait: goal.map(|it| receipt::wait_from(&outcome, it, &key, "")),
            ..receipt::of_environment(&outcome, &key)
        })
    }
}

fn respond(receipt: v1::Receipt) -> Changed {
    reply(v1::PreviewResponse {
        receipt: Some(receipt),
    })
}

/// Newest first.
fn pull_rows(state: &State, app: &AppName) -> Vec<v1::Preview> {
    let Some(enabled) = previews::of_app(state, app) else {
        return Vec::new();
    };
    enabled
        .pulls
        .iter()
        .rev()
        .map(|(number, pull)| v1::Preview {
            environment: previews::name_of_pull(*number),
            pull_request: or_empty(
                enabled
                    .settings
                    .forge
                    .as_ref()
                    .map(|it| forge::page(it, *number)),
            ),
            title: pull.head.title.clone(),
            commit: pull.head.commit.to_string(),
            ..row(
                state,
                previews::of_pull(state, app, *number),
                previews::pull_status(state, app, *number, pull),
            )
        })
        .collect()
}

fn row(
    state: &State,
    environment: Option<&Environment>,
    (status, reason): (PreviewStatus, Option<String>),
) -> v1::Preview {
    let status = match status {
        PreviewStatus::Queued => "queued",
        PreviewStatus::Empty => "empty",
        PreviewStatus::Deploying => "deploying",
        PreviewStatus::Ready if environment.is_some_and(|it| it.sleep.is_asleep) => "asleep",
        PreviewStatus::Ready => "ready",
        PreviewStatus::Failed => "failed",
        PreviewStatus::Removed => "removed",
    };
    v1::Preview {
        environment: or_empty(environment.map(|it| &it.key.name)),
        status: status.to_owned(),
        reason: or_empty(reason.as_deref().map(cause::summary)),
        url: or_empty(
            environment
                .and_then(|it| it.preview.as_ref())
                .map(|it| &it.url),
        ),
        expires: environment
            .and_then(|it| previews::end(state, it))
            .map(|(at, _)| instant(at)),
        ..Default::default()
    }
}
