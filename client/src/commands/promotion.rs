//! Starts a promotion and prints its progress, for `releases promote`, `releases rollback`,
//! `deploy` and `env set --promote`.

use fleet_proto::v1::releases_client::ReleasesClient;
use fleet_proto::v1::{Environment, PromoteRequest, Receipt};

use super::environment::description;
use super::receipt::print_notices;
use super::rename::{self, Answer};
use crate::args::PromoteOptions;
use crate::connection::request_id;
use crate::exit::Exit;
use crate::failure::Result;
use crate::progress;
use crate::session::Session;
use crate::view::{PromotionView, release_label};

/// Promotes a release and, unless `--no-wait` applies, waits for the result. An empty `release`
/// means the active release with the pending changes. `verbose` prints every step.
pub(super) async fn promote(
    session: &mut Session,
    release: String,
    options: PromoteOptions,
    canary: Option<fleet_proto::v1::CanarySteps>,
    verbose: bool,
) -> Result<PromotionView> {
    let mut request = PromoteRequest {
        request_id: request_id(),
        app: session.app().await?,
        environment: session.environment(),
        release: release.clone(),
        force: options.force,
        canary,
        start_empty: options.start_empty,
    };
    let mut result = session
        .write(ReleasesClient::promote, request.clone())
        .await;
    if let Some(answer) = rename::offer(session, &request.environment, &result).await? {
        (request.request_id, request.start_empty) = (request_id(), answer == Answer::StartEmpty);
        result = session.write(ReleasesClient::promote, request).await;
    }
    let response = result.map_err(|mut failure| {
        // `deploy` and `--promote` have already created the release, so the hint tells the user to
        // repeat only the promotion. `releases promote`, which needs no such hint, always sets
        // `verbose`.
        if let (Some(hint), false) = (&mut failure.hint, verbose)
            && failure.reason == "ROLLOUT_IN_PROGRESS"
        {
            *hint += &format!("; afterwards: fleet releases promote {release}");
        }
        failure
    })?;
    let receipt = response.receipt.unwrap_or_default();
    if verbose || !should_wait(session, options) {
        let line = format!("Promoting {}...", receipt.release_id);
        session.console.line(&line)?;
    }
    // `attached` means that this promotion was already in progress.
    let view = PromotionView::started(&receipt, response.attached);
    follow(session, receipt, view, options, verbose).await
}

fn should_wait(session: &Session, options: PromoteOptions) -> bool {
    session.globals.wait || !options.no_wait
}

/// Adds a hint that names the active release to the error of a failed build or rollout.
pub(super) async fn with_live_release_hint<T>(
    session: &mut Session,
    result: Result<T>,
) -> Result<T> {
    let failure = match result {
        Err(failure) if failure.exit == Exit::Failed && failure.hint.is_none() => failure,
        other => return other,
    };
    let Ok(Some(environment)) = describe_target(session).await.map(|it| it.environment) else {
        return Err(failure);
    };
    let Environment {
        name,
        active_release,
        active_release_id,
        ..
    } = environment;
    Err(failure.hint(match active_release.as_str() {
        "" => format!("no release is live in {name}"),
        release => format!(
            "release {} is live in {name}",
            release_label(&active_release_id, release)
        ),
    }))
}

pub(super) async fn describe_target(
    session: &mut Session,
) -> Result<fleet_proto::v1::EnvironmentDescription> {
    let name = match session.environment() {
        // `describe` needs a name. The response that lists the services has the name of the default
        // environment.
        name if name.is_empty() => super::services::list(session).await?.environment,
        name => name,
    };
    description(session, name).await
}

/// Prints the progress of the rollout in `receipt` (the cluster's response to a command) until it
/// ends, unless `--no-wait` applies.
pub(super) async fn follow(
    session: &mut Session,
    receipt: Receipt,
    mut view: PromotionView,
    options: PromoteOptions,
    verbose: bool,
) -> Result<PromotionView> {
    print_notices(session, &receipt);
    let wait = should_wait(session, options);
    if let Some(target) = receipt.wait.clone().filter(|_| wait) {
        let reattach_command = format!(
            "fleet releases promote {} --wait -e {} -a {}",
            receipt.release_id, receipt.environment, receipt.app
        );
        let last = progress::rollout(session, target, &reattach_command, verbose).await;
        view.finish(with_live_release_hint(session, last).await?);
    }
    session.console.line("OK")?;
    Ok(view)
}

/// Promotes a release that this command has just created.
pub(super) async fn promote_new(
    session: &mut Session,
    id: &str,
    verbose: bool,
) -> Result<PromotionView> {
    promote(
        session,
        id.to_owned(),
        PromoteOptions::default(),
        None,
        verbose,
    )
    .await
}

/// Adds the note that the release which a command has just created does not run yet.
pub(super) fn note_not_live(receipt: &mut Receipt) {
    let (app, environment) = (&receipt.app, &receipt.environment);
    receipt.notices.push(format!(
        "not live yet; to apply it: fleet releases promote -e {environment} -a {app}"
    ));
}
