//! `env load`, `env activate` and `env unload`. Loading starts the frontends of a release without
//! sending them traffic, and activating switches the traffic to them.

use fleet_proto::v1::environments_client::EnvironmentsClient;
use fleet_proto::v1::{
    ActivateRequest, EnvironmentResponse, LoadRequest, Receipt, UnloadRequest, WaitGoal, WaitTarget,
};

use crate::args::UnloadArgs;
use crate::commands::rename::write_or_offer;
use crate::commands::{log, receipt};
use crate::connection::request_id;
use crate::failure::Result;
use crate::session::Session;

/// Returns the result message. Scripts written for Anchor Fleet, a platform whose commands fleet
/// accepts, match this wording.
pub(super) fn message(receipt: &Receipt, action: &str) -> String {
    let (release, environment) = (&receipt.release, &receipt.environment);
    format!("Release {release} is now being {action} environment {environment}")
}

pub(super) async fn load(
    session: &mut Session,
    environment: String,
    release: String,
    start_empty: bool,
) -> Result {
    let app = session.app().await?;
    let request = |start_empty| LoadRequest {
        request_id: request_id(),
        app: app.clone(),
        environment: environment.clone(),
        release: release.clone(),
        start_empty,
    };
    let method = EnvironmentsClient::load;
    let result = write_or_offer(session, &environment, method, start_empty, request).await;
    let wait_target = WaitTarget {
        goal: WaitGoal::Loaded.into(),
        app,
        environment,
        release,
        ..WaitTarget::default()
    };
    let receipt = accept_already_done(session, result, "ALREADY_LOADED", Some(wait_target))?;
    report_at_once(session, receipt, "loaded into").await
}

/// With `now`, traffic switches without waiting until the release has as many frontends as the old
/// one.
pub(super) async fn activate(
    session: &mut Session,
    environment: String,
    release: String,
    now: bool,
) -> Result {
    let request = ActivateRequest {
        request_id: request_id(),
        app: session.app().await?,
        environment,
        release,
        now,
    };
    let result = session.write(EnvironmentsClient::activate, request).await;
    let receipt = accept_already_done(session, result, "ALREADY_ACTIVE", None)?;
    report_at_once(session, receipt, "activated for").await
}

/// Waits only with `--wait`, also on a terminal: the procedures of Anchor Fleet follow these
/// commands with `env describe`, to watch the change.
async fn report_at_once(session: &mut Session, receipt: Option<Receipt>, action: &str) -> Result {
    session.globals.no_wait = true;
    receipt::report_with(session, receipt, |it| message(it, action)).await
}

/// With `--wait`, treats an error with the reason `already_done_reason` as success. Users repeat a
/// command with `--wait` to wait for an operation in progress, which may have just ended.
fn accept_already_done(
    session: &Session,
    result: Result<EnvironmentResponse>,
    already_done_reason: &str,
    wait: Option<WaitTarget>,
) -> Result<Option<Receipt>> {
    match result {
        Err(failure) if session.globals.wait && failure.reason == already_done_reason => {
            Ok(Some(Receipt {
                unchanged: true,
                notices: vec![failure.message],
                wait,
                ..Receipt::default()
            }))
        }
        result => Ok(result?.receipt),
    }
}

pub(super) async fn unload(session: &mut Session, options: UnloadArgs) -> Result {
    let mut request = UnloadRequest {
        request_id: request_id(),
        app: session.app().await?,
        environment: options.environment,
        release: options.release,
        refuse_active: session.may_ask(),
    };
    let result = session.write(EnvironmentsClient::unload, request.clone());
    let receipt = match result.await {
        Err(failure) if failure.reason == "ACTIVE_RELEASE" => {
            session.console.warn(&failure);
            let prompt = "Type the name of the environment to continue";
            session.confirm(&request.environment, prompt)?;
            request.refuse_active = false;
            let response = session.write(EnvironmentsClient::unload, request).await?;
            let mut receipt = response.receipt.unwrap_or_default();
            receipt.notices.retain(|notice| *notice != failure.message);
            receipt
        }
        result => result?.receipt.unwrap_or_default(),
    };
    if options.delete_logs {
        log::delete_release(session, receipt.clone()).await;
    }
    receipt::report_with(session, Some(receipt), |r| message(r, "unloaded from")).await
}
