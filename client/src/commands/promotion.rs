//! Starts a rollout and prints its progress, for `releases promote`, `releases rollback`, `deploy`
//! and `env set --promote`.

use fleet_proto::v1::releases_client::ReleasesClient;
use fleet_proto::v1::{Environment, PromoteRequest, Receipt};

use super::environment::described;
use super::receipt::notices;
use crate::args::PromoteOptions;
use crate::connection::Connection;
use crate::exit::Exit;
use crate::failure::Failure;
use crate::progress;
use crate::session::Session;
use crate::view::{PromotionView, label};

/// Promotes a release (empty: the pending changes) and waits for the result. `verbose` prints every step.
pub(super) async fn promote(
    session: &mut Session,
    release: String,
    options: PromoteOptions,
    verbose: bool,
) -> Result<PromotionView, Failure> {
    let command = PromoteRequest {
        request_id: Connection::request_id(),
        app: session.app().await?,
        environment: session.environment(),
        release: release.clone(),
        force: options.force,
    };
    let answer = session
        .write(command, |c, r| async move {
            ReleasesClient::new(c).promote(r).await
        })
        .await
        .map_err(|mut failure| {
            // `deploy` and `--promote` have created the release, so only the promotion must be
            // repeated.
            if let (Some(hint), false) = (&mut failure.hint, verbose)
                && failure.reason == "ROLLOUT_IN_PROGRESS"
            {
                *hint += &format!("; afterwards: fleet releases promote {release}");
            }
            failure
        })?;
    let receipt = answer.receipt.unwrap_or_default();
    if verbose || !waits(session, options) {
        let line = format!("Promoting {}...", receipt.release_id);
        session.console.line(&line)?;
    }
    let view = PromotionView::begun(&receipt, answer.attached);
    see_through(session, receipt, view, options, verbose).await
}

fn waits(session: &Session, options: PromoteOptions) -> bool {
    session.globals.wait || !options.no_wait
}

/// Adds a hint that names the live release to the error of a failed build or rollout.
pub(super) async fn with_live_release<T>(
    session: &mut Session,
    result: Result<T, Failure>,
) -> Result<T, Failure> {
    let failure = match result {
        Err(failure) if failure.exit == Exit::Failed && failure.hint.is_none() => failure,
        other => return other,
    };
    let Ok(environment) = target_environment(session).await else {
        return Err(failure);
    };
    let place = environment.name;
    Err(failure.hint(match environment.active_release.as_str() {
        "" => format!("no release is live in {place}"),
        name => format!(
            "release {} is live in {place}",
            label(&environment.active_release_id, name)
        ),
    }))
}

async fn target_environment(session: &mut Session) -> Result<Environment, Failure> {
    let name = match session.environment() {
        // The list of services resolves the default environment; `describe` needs a name.
        name if name.is_empty() => super::services::asked(session).await?.environment,
        name => name,
    };
    Ok(described(session, name)
        .await?
        .environment
        .unwrap_or_default())
}

/// Prints the progress of the rollout in `receipt` until it ends.
pub(super) async fn see_through(
    session: &mut Session,
    receipt: Receipt,
    mut view: PromotionView,
    options: PromoteOptions,
    verbose: bool,
) -> Result<PromotionView, Failure> {
    if !session.console.is_json() {
        notices(session, &receipt);
    }
    let wait = waits(session, options);
    if let Some(target) = receipt.wait.clone().filter(|_| wait) {
        let rest = format!(
            "fleet releases promote {} --wait -e {} -a {}",
            receipt.release_id, receipt.environment, receipt.app
        );
        let last = progress::story(session, target, &rest, verbose).await;
        view.outcome = Some(with_live_release(session, last).await?.text);
    }
    session.console.line("OK")?;
    Ok(view)
}

pub(super) async fn promote_and_show(
    session: &mut Session,
    release: String,
    options: PromoteOptions,
) -> Result<(), Failure> {
    let view = promote(session, release, options, true).await?;
    session.console.document(&view)
}
