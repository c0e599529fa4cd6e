//! Webhooks of GitHub, GitLab and Gitea.
//!
//! A delivery only selects the branch to fetch. Its URL and commit are not used, so a late or
//! replayed delivery cannot deploy an old commit.

use std::sync::Arc;

use fleet_model::{
    Command,
    build::git::{BranchName, CommitId},
    command::GitChange,
    command::PreviewCommand,
};
use fleet_proto::internal::{
    WebhookRequest, WebhookResponse,
    webhooks_server::{Webhooks, WebhooksServer},
};
use fleet_trust::hex;
use http::StatusCode;
use ring::hmac;
use tonic::{Request, Response, Status};

use crate::{
    auth::git_credentials::Credentials,
    context::Context,
    errors::{CommandError, describe, rejected},
    identity::pages,
    limits::MAX_MESSAGE_BYTES,
};

pub(crate) struct Service(Arc<Context>);

pub(crate) fn service(context: Arc<Context>) -> WebhooksServer<Service> {
    WebhooksServer::new(Service(context)).max_decoding_message_size(MAX_MESSAGE_BYTES)
}

#[tonic::async_trait]
impl Webhooks for Service {
    async fn deliver(
        &self,
        request: Request<WebhookRequest>,
    ) -> Result<Response<WebhookResponse>, Status> {
        if let Some(target) = &request.get_ref().page {
            return pages::serve(&self.0, target, request.get_ref())
                .await
                .map(Response::new);
        }
        let (status, text) = deliver(&self.0, request.into_inner()).await?;
        let status = status.as_u16().into();
        Ok(Response::new(WebhookResponse {
            status,
            text,
            ..Default::default()
        }))
    }
}

/// The fields that all three servers send in a push event. `after` is the new commit.
#[derive(Default, serde::Deserialize)]
#[serde(default)]
struct Event {
    r#ref: Option<String>,
    after: Option<String>,
    /// GitHub and Gitea send this for a pull request, and GitLab `object_attributes`.
    #[serde(alias = "object_attributes")]
    pull_request: Option<serde::de::IgnoredAny>,
}

async fn deliver(
    context: &Arc<Context>,
    request: WebhookRequest,
) -> Result<(StatusCode, String), Status> {
    let denied = || {
        Ok((
            StatusCode::UNAUTHORIZED,
            "unknown app or wrong secret; see fleet config webhook".to_owned(),
        ))
    };
    let state = context.quorum_read().await?;
    let Some(app) = state.app_once_named(&request.app).map(|it| it.name.clone()) else {
        return denied();
    };
    let secret = Credentials::derive(&context.cluster_key(), &state, &app)?.webhook_secret;
    let call = super::repository_call(context, &app, &request.client, "Git.Webhook")?;
    // Runs on a blocking thread, because hashing a body of megabytes must not delay Raft's
    // heartbeats.
    let event = tokio::task::spawn_blocking(move || authenticate(&request, &secret)).await;
    let event = match event.map_err(|_| Status::internal("reading a webhook panicked"))? {
        None => return denied(),
        Some(Err(error)) => return Ok((StatusCode::BAD_REQUEST, format!("invalid JSON: {error}"))),
        Some(Ok(event)) => event,
    };
    let branch = event.r#ref.as_deref().and_then(BranchName::from_ref);
    let commit = event.after.as_deref().and_then(CommitId::parse);
    let previews =
        fleet_model::rules::previews::of_app(&state, &app).filter(|it| it.settings.forge.is_some());
    if previews.is_some_and(|it| {
        event.pull_request.is_some()
            || it
                .pulls
                .values()
                .any(|it| Some(&it.head.branch) == branch.as_ref())
    }) {
        context
            .propose(&Command::Preview(
                app.clone(),
                PreviewCommand::RequestSync.into(),
            ))
            .await?;
        if branch
            .as_ref()
            .is_none_or(|it| state.environments_tracking(&app, it).is_empty())
        {
            return Ok((StatusCode::ACCEPTED, "reading the pull requests".to_owned()));
        }
    }
    let (Some(branch), Some(_)) = (branch, commit) else {
        return Ok((StatusCode::OK, "ignored: not a push to a branch".to_owned()));
    };
    if state.environments_tracking(&app, &branch).is_empty() {
        return Ok((
            StatusCode::OK,
            format!("ignored: no environment tracks {branch}"),
        ));
    }
    let command = Command::Git(app, Box::new(GitChange::RequestFetch(branch.clone())));
    call.set_detail(&format!("branch={branch}"));
    match call.submit(&super::request_id(), &command).await {
        Ok(_) => Ok((StatusCode::ACCEPTED, format!("fetching {branch}"))),
        Err(CommandError::Rejected(why)) => Ok((StatusCode::CONFLICT, describe(&rejected(why)))),
        Err(error) => Err(error.into()),
    }
}

/// Parses the event if the request proves knowledge of the secret.
fn authenticate(request: &WebhookRequest, secret: &str) -> Option<serde_json::Result<Event>> {
    let key = hmac::Key::new(hmac::HMAC_SHA256, secret.as_bytes());
    // `verify` compares in constant time.
    let equal = |a: &str, b: &str| {
        hmac::verify(&key, a.as_bytes(), hmac::sign(&key, b.as_bytes()).as_ref()).is_ok()
    };
    let header = |name: &str| request.headers.get(name).map(String::as_str);
    let github = header("x-hub-signature-256").and_then(|value| value.strip_prefix("sha256="));
    let form = form_urlencoded::parse(&request.body).next();
    let form = form.filter(|(name, _)| name == "payload");
    let form = form.as_ref().map(|(_, json)| json.as_bytes());
    let valid = match github.or(header("x-gitea-signature")) {
        Some(signature) => {
            let is_signature_of =
                |bytes: &[u8]| equal(signature, &hex(hmac::sign(&key, bytes).as_ref()));
            // For a form, GitHub signs the body and Gitea the JSON in it.
            is_signature_of(&request.body) || form.is_some_and(is_signature_of)
        }
        None => equal(header("x-gitlab-token")?, secret),
    };
    valid.then(|| serde_json::from_slice(form.unwrap_or(&request.body)))
}
