//! `timers`: scheduled commands and their runs.

use std::time::Duration;

use fleet_proto::v1::timers_client::TimersClient;
use fleet_proto::v1::{
    ListTimersRequest, ProcessStatus, RunTimerRequest, TimerHistoryRequest, TimerRun,
};

use super::processes;
use crate::args::TimerVerb;
use crate::connection::Connection;
use crate::exit::Exit;
use crate::failure::Failure;
use crate::session::Session;
use crate::view::{TimerList, TimerRunList};

pub(super) async fn run(session: &mut Session, verb: TimerVerb) -> Result<(), Failure> {
    match verb {
        TimerVerb::List => list(session).await,
        TimerVerb::Run { name } => start(session, name).await,
        TimerVerb::History { name, limit } => history(session, name, limit).await,
    }
}

async fn list(session: &mut Session) -> Result<(), Failure> {
    let request = ListTimersRequest {
        app: session.app().await?,
        environment: session.environment(),
        stale: session.globals.stale,
    };
    let response = session
        .read(
            request,
            |c, r| async move { TimersClient::new(c).list(r).await },
        )
        .await?;
    session
        .console
        .result(&TimerList::new(response.timers), TimerList::text)
}

async fn history(session: &mut Session, name: Option<String>, limit: u32) -> Result<(), Failure> {
    let request = TimerHistoryRequest {
        app: session.app().await?,
        environment: session.environment(),
        name: name.unwrap_or_default(),
        stale: session.globals.stale,
        ..TimerHistoryRequest::default()
    };
    let runs = session
        .pages(
            Some(limit),
            |page_size, page_token| TimerHistoryRequest {
                page_size,
                page_token,
                ..request.clone()
            },
            |c, r| async move { TimersClient::new(c).history(r).await },
            |page| (page.runs, page.next_page_token),
        )
        .await?;
    session
        .console
        .result(&TimerRunList::new(runs), TimerRunList::text)
}

async fn start(session: &mut Session, name: String) -> Result<(), Failure> {
    let request = RunTimerRequest {
        request_id: Connection::request_id(),
        app: session.app().await?,
        environment: session.environment(),
        name: name.clone(),
    };
    let mut runs = session
        .write(
            request,
            |c, r| async move { TimersClient::new(c).run(r).await },
        )
        .await?
        .runs;
    if session.globals.wait {
        let limit = session.globals.timeout.unwrap_or(Duration::MAX);
        let waited = tokio::time::timeout(limit, wait(session, &mut runs)).await;
        waited.map_err(|_| {
            Failure::new(
                Exit::TimedOut,
                "TIMED_OUT",
                format!("timer {name} is still running"),
            )
            .hint(format!("fleet timers history {name}"))
        })??;
    }
    session
        .console
        .result(&TimerRunList::new(runs), TimerRunList::text)
}

/// Updates `runs` until all their jobs have ended. Fails if one of them did.
async fn wait(session: &mut Session, runs: &mut [TimerRun]) -> Result<(), Failure> {
    let mut result = Ok(());
    for job in runs.iter_mut().filter_map(|run| run.process.as_mut()) {
        *job = processes::wait(session, &job.app, &job.id, processes::has_ended).await?;
        if job.status() != ProcessStatus::Complete && result.is_ok() {
            let message = match job.job.as_ref().and_then(|job| job.exit_status) {
                Some(status) if job.reason.is_empty() => {
                    format!("job {} exited with status {status}", job.id)
                }
                _ => format!("job {} {}", job.id, job.reason),
            };
            let hint = format!(
                "fleet logs {} -a {} -e {}",
                job.id, job.app, job.environment
            );
            result = Err(Failure::new(Exit::Failed, "JOB_FAILED", message).hint(hint));
        }
    }
    result
}
