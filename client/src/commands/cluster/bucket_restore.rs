//! `cluster restore s3://…`. The local daemon downloads the backup and creates a paused cluster,
//! which loads its data by itself. This command follows both, and can then resume the cluster.

use std::time::Duration;

use fleet_proto::v1::bucket_restore_response::Part;
use fleet_proto::v1::cluster_client::ClusterClient;
use fleet_proto::v1::local_client::LocalClient;
use fleet_proto::v1::{
    BucketRestoreRequest, BucketRestoreResult, GetRestoredDataRequest, GetRestoredDataResponse,
    InitResponse, ResumeClusterRequest,
};
use indicatif::HumanBytes;
use tokio::time::{Instant, sleep};

use super::bucket_access;
use crate::args::ClusterRestoreArgs;
use crate::commands::kept;
use crate::connection::{Target, request_id};
use crate::exit::Exit;
use crate::failure::{Failure, Result};
use crate::session::Session;
use crate::view::BucketRestoreView;

const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// How long the control process may be unavailable. Its first start opens the whole state.
const MAX_OUTAGE: Duration = Duration::from_secs(120);

const REPEAT: &str = "run the same command again; it continues where it stopped";

pub(super) async fn run(session: &mut Session, options: ClusterRestoreArgs) -> Result {
    let url = options.file.to_string_lossy();
    let request = BucketRestoreRequest {
        name: options.name.unwrap_or_default(),
        source: Some(bucket_access::source(session, &url, options.source)?),
    };
    let result = download(session, request).await?;
    let now_ms = session.invocation.now_ms;
    let mut view = BucketRestoreView::from(&result);
    session.console.status(&view.cluster_text(now_ms))?;
    // The context or the variables can select the real cluster, which this command must not touch.
    let founded = result.restored.and_then(|restored| restored.founded);
    session.connect_to(target(founded.unwrap_or_default()))?;
    load(session, &mut view).await?;
    session.console.status(&view.data_text(now_ms))?;
    let is_complete = view.is_complete();
    for warning in view.warnings(options.resume && is_complete) {
        session.console.warn(warning);
    }
    // Once the apps write, each copy has data that the other lacks.
    let is_undecided = view.paused && kept::warn_of_found(session).await?;
    if view.paused && is_complete && !is_undecided && (options.resume || asks_to_resume(session)?) {
        let request_id = request_id();
        session
            .write(ClusterClient::resume, ResumeClusterRequest { request_id })
            .await?;
        view.paused = false;
    }
    session.console.print(&view, BucketRestoreView::last_line)?;
    if is_undecided && options.resume {
        let message = "the cluster was not resumed, because the data that was found may be newer";
        return Err(Failure::new(Exit::Failed, "INCOMPLETE", message)
            .hint("decide which data to use, and then run fleet cluster resume"));
    }
    if is_complete {
        return Ok(());
    }
    let message = "the cluster is restored, but not all of the backup has come back";
    Err(Failure::new(Exit::Failed, "INCOMPLETE", message).hint(
        "see the warnings; to try another backup: fleet node leave --force, then add --backup NAME",
    ))
}

async fn download(
    session: &mut Session,
    request: BucketRestoreRequest,
) -> Result<BucketRestoreResult> {
    let daemon = session.daemon().await?;
    let call = daemon.call_without_timeout(LocalClient::restore_from_bucket, request);
    let mut responses = call.await?;
    let mut has_begun = false;
    let result = loop {
        match responses.message().await.map(|it| it.map(|it| it.part)) {
            Ok(Some(Some(Part::Progress(progress)))) => {
                let (done, total) = (progress.done_bytes, HumanBytes(progress.total_bytes));
                if !std::mem::replace(&mut has_begun, true) {
                    let task = format!("Downloading {} ({total})", progress.backup);
                    session.console.begin_task(&task);
                }
                let detail = format!("{} of {total}", HumanBytes(done));
                session.console.task_progress(&[detail]);
            }
            Ok(Some(Some(Part::Result(result)))) => break Ok(result),
            Ok(Some(None)) => {}
            // The errors of the daemon have details, and those of the connection have none.
            Err(status) if !status.details().is_empty() => break Err(Failure::from(&status)),
            Ok(None) | Err(_) => {
                break Err(Failure::failed("the daemon of this machine has stopped").hint(REPEAT));
            }
        }
    };
    if has_begun {
        session
            .console
            .end_task(if result.is_ok() { "OK" } else { "failed" });
        if result.is_err() {
            session.console.eprintln(&format!("note: {REPEAT}"));
        }
    }
    result
}

fn target(founded: InitResponse) -> Target {
    Target {
        addresses: vec![founded.address],
        token: founded.operator_token,
        ca_fingerprints: vec![founded.authority],
        origin: "the restored cluster".to_owned(),
        ..Target::default()
    }
}

/// Waits until no data is being loaded.
async fn load(session: &mut Session, view: &mut BucketRestoreView) -> Result {
    session.console.begin_task("Loading the data");
    let began = Instant::now();
    let result = loop {
        match restored_data(session).await {
            Ok(response) => view.update(&response),
            Err(failure) => break Err(failure.hint(REPEAT)),
        }
        let loading = view.loading();
        if loading.is_empty() {
            break Ok(());
        }
        if session
            .globals
            .timeout
            .is_some_and(|it| began.elapsed() >= it)
        {
            break Err(Failure::timed_out("the cluster is still loading its data").hint(REPEAT));
        }
        session.console.task_progress(&loading);
        sleep(POLL_INTERVAL).await;
    };
    let is_done = result.is_ok() && view.has_all_data();
    session
        .console
        .end_task(if is_done { "OK" } else { "incomplete" });
    result
}

async fn restored_data(session: &mut Session) -> Result<GetRestoredDataResponse> {
    let deadline = Instant::now() + MAX_OUTAGE;
    loop {
        let request = GetRestoredDataRequest {};
        match session
            .read(ClusterClient::get_restored_data, request)
            .await
        {
            Err(failure) if failure.is_outage() && Instant::now() < deadline => {
                sleep(POLL_INTERVAL).await;
            }
            result => return result,
        }
    }
}

fn asks_to_resume(session: &mut Session) -> Result<bool> {
    if !session.may_ask() {
        return Ok(false);
    }
    let question = "Start the apps and their timers now? Answer no in a rehearsal. [y/N] ";
    session.console.eprint(question);
    let answer = session.console.read_line()?.trim().to_lowercase();
    Ok(matches!(answer.as_str(), "y" | "yes"))
}
