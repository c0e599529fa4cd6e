//! Push to deploy (docs/git.md). A commit arrives by `push`, or by `fetch` after a `webhook`; `build`
//! turns it into builds. From there on the planner takes over.

mod build;
mod cache;
pub(super) mod credentials;
mod fetch;
mod progress;
mod protocol;
mod push;
mod repo;
pub(super) mod webhook;

use std::{sync::Arc, time::Duration};

use fleet_model::{
    Command, State,
    command::GitChange,
    ids::{AppName, RequestId},
};
use fleet_proto::v1::ErrorDetail;
use prost::Message as _;
use tokio::time::Instant;
use tonic::{Code, Status};

pub(super) use self::{cache::Caches, push::receive_pack};
use super::{
    Context,
    refusal::{refused, unread},
};

/// Covers the election of a new leader.
const RETRY_FOR: Duration = Duration::from_secs(30);
const PAUSE: Duration = Duration::from_millis(500);

/// For receiving or fetching a commit and packing it.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(15 * 60);

pub(super) async fn run(context: Arc<Context>) {
    tokio::join!(fetch::run(&context), cache::remove_unused(&context));
}

async fn read(context: &Context) -> anyhow::Result<State> {
    retry(|| async { context.read(false).await.map_err(unread) }).await
}

/// Returns the log index of the change.
async fn propose(
    context: &Context,
    user: &str,
    app: &AppName,
    change: GitChange,
) -> anyhow::Result<u64> {
    let (id, command) = (request_id(), Command::Git(app.clone(), Box::new(change)));
    let done = retry(|| async { context.ask(&id, user, &command).await.map_err(refused) }).await?;
    Ok(done.index)
}

fn request_id() -> RequestId {
    RequestId(format!("{:032x}", rand::random::<u128>()).into())
}

/// Git clients do not retry as the command line does, so the node does it for them.
async fn retry<T, F: Future<Output = Result<T, Status>>>(
    call: impl Fn() -> F,
) -> anyhow::Result<T> {
    let deadline = Instant::now() + RETRY_FOR;
    loop {
        match call().await {
            Err(status) if is_transient(&status) && Instant::now() < deadline => {}
            result => return result.map_err(|status| anyhow::anyhow!(describe(&status))),
        }
        tokio::time::sleep(PAUSE).await;
    }
}

fn is_transient(status: &Status) -> bool {
    matches!(status.code(), Code::Unavailable | Code::DeadlineExceeded)
}

fn describe(status: &Status) -> String {
    let detail = ErrorDetail::decode(status.details()).unwrap_or_default();
    with_hint(status.message(), &detail.hint)
}

fn with_hint(message: &str, hint: &str) -> String {
    match hint {
        "" => message.to_owned(),
        hint => format!("{message}\nhint: {hint}"),
    }
}
