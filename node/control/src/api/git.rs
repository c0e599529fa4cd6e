//! `fleet.v1.Git`: an app's Git repository, its credentials, and the branches that environments
//! track.

use fleet_model::{
    Command, State,
    build::git::{Action, BranchName, Remote},
    command::GitChange,
    ids::AppName,
    rules::reference,
};
use fleet_proto::{
    WEBHOOK_PATH,
    v1::{self, GitCredential, TrackAction, git_server::Git, update_git_request::Change},
};
use tonic::{Request, Status};

use super::{Api, Reply, message, receipt, reply, request_id, resolve};
use crate::{
    auth::git_credentials::Credentials,
    errors::{invalid_field, rejected},
};

#[tonic::async_trait]
impl Git for Api {
    async fn get(&self, call: Request<v1::GetGitRequest>) -> Reply<v1::GetGitResponse> {
        let request = message(call);
        let state = self.read(request.stale).await?;
        let app = resolve::app(&state, &request.app)?;
        let credentials = Credentials::derive(&self.cluster_key(), &state, &app)?;
        let remote = state.repository(&app).remote;
        reply(v1::GetGitResponse {
            remote: remote.map(|remote| v1::GitRemote {
                url: remote.url,
                host_key: remote.host_key.unwrap_or_default(),
            }),
            public_key: format!("{} fleet-{app}", credentials.deploy_key().public_openssh()),
            webhook_path: format!("{WEBHOOK_PATH}{app}"),
            webhook_secret: super::or_empty(self.reveals().then_some(credentials.webhook_secret)),
            tracking: tracking(&state, &app, request.environment)?,
        })
    }

    async fn update(&self, call: Request<v1::UpdateGitRequest>) -> Reply<v1::UpdateGitResponse> {
        let request = message(call);
        let id = request_id(&request.request_id)?;
        let (state, app) = self.target_app(&request.app).await?;
        let change = change(&state, &app, request.change)?;
        if let GitChange::SetRemote(Remote { url, .. }) = &change {
            let scp_form = format!("ssh://{}", url.replacen(':', "/", 1));
            self.check_destination(&state, if url.contains("://") { url } else { &scp_form })
                .await?;
        }
        let environment = match &change {
            GitChange::Track(name, ..) | GitChange::Untrack(name) => name.to_string(),
            _ => String::new(),
        };
        let command = Command::Git(app.clone(), Box::new(change));
        let outcome = self.commit(&id, command).await?;
        let receipt = Some(v1::Receipt {
            environment,
            ..receipt::of_app(&outcome, &app)
        });
        reply(v1::UpdateGitResponse { receipt })
    }
}

/// Returns the branch that `environment` tracks. `None` if it tracks none, or if the name is empty.
fn tracking(
    state: &State,
    app: &AppName,
    environment: String,
) -> Result<Option<v1::GitTracking>, Status> {
    if environment.is_empty() {
        return Ok(None);
    }
    let key = resolve::environment(state, app.as_str(), &environment)?;
    reference::environment(state, &key).map_err(rejected)?;
    let tracker = state.repository(app).trackers.remove(&key.name);
    Ok(tracker.map(|tracker| v1::GitTracking {
        environment,
        branch: tracker.branch.to_string(),
        action: i32::from(match tracker.action {
            Action::Build => TrackAction::Build,
            Action::Load => TrackAction::Load,
            Action::Deploy => TrackAction::Deploy,
        }),
    }))
}

fn change(state: &State, app: &AppName, change: Option<Change>) -> Result<GitChange, Status> {
    let environment =
        |name: &str| resolve::environment(state, app.as_str(), name).map(|key| key.name);
    let unknown = || {
        invalid_field(
            "change",
            "the change is missing or unknown",
            "see fleet.v1.UpdateGitRequest",
        )
    };
    Ok(match change.ok_or_else(unknown)? {
        Change::Track(track) => {
            let action = match track.action() {
                TrackAction::Unspecified | TrackAction::Build => Action::Build,
                TrackAction::Load => Action::Load,
                TrackAction::Deploy => Action::Deploy,
            };
            let branch = BranchName::parse(track.branch.trim_start_matches("refs/heads/"));
            GitChange::Track(
                environment(&track.environment)?,
                branch.map_err(rejected)?,
                action,
            )
        }
        Change::Untrack(name) => GitChange::Untrack(environment(&name)?),
        Change::SetRemote(remote) => {
            // Validate before proposing, so that a password in a URL does not reach the Raft log.
            let remote = Remote::parse(&remote.url, &remote.host_key).map_err(rejected)?;
            GitChange::SetRemote(remote)
        }
        Change::UnsetRemote(_) => GitChange::UnsetRemote,
        Change::Rotate(credential) => match GitCredential::try_from(credential) {
            Ok(GitCredential::DeployKey) => GitChange::RotateKey,
            Ok(GitCredential::WebhookSecret) => GitChange::RotateSecret,
            _ => return Err(unknown()),
        },
    })
}
