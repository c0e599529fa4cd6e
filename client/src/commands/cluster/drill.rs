//! `cluster backup drill`.

use std::time::Duration;

use fleet_proto::v1::offsite_client::OffsiteClient;
use fleet_proto::v1::{BeginDrillRequest, Drills, GetDrillsRequest, ScheduleDrillsRequest};
use tokio::time::{sleep, timeout};

use crate::args::BackupInterval;
use crate::connection::request_id;
use crate::exit::Exit;
use crate::failure::{Failure, Result};
use crate::session::Session;
use crate::view::DrillsView;

const POLL_INTERVAL: Duration = Duration::from_millis(500);
const RESULT: &str = "for its result: fleet cluster backup drill --last";

pub(super) async fn schedule(session: &mut Session, interval: BackupInterval) -> Result {
    let request = ScheduleDrillsRequest {
        request_id: request_id(),
        every_ms: match interval {
            BackupInterval::Off => None,
            BackupInterval::Every(it) => Some(it.as_millis().try_into().unwrap_or(u64::MAX)),
        },
    };
    let drills = session
        .write(OffsiteClient::schedule_drills, request)
        .await?;
    let now_ms = session.invocation.now_ms;
    session.console.print(&DrillsView::from(&drills), |it| {
        format!("Drills: {}\n", it.summary(now_ms))
    })
}

/// Waits for a drill, which it first begins unless `only_last` is set.
pub(super) async fn run(session: &mut Session, only_last: bool) -> Result {
    if !only_last {
        let request = BeginDrillRequest {
            request_id: request_id(),
        };
        session.write(OffsiteClient::begin_drill, request).await?;
    }
    let limit = session.globals.timeout.unwrap_or(Duration::MAX);
    let drills = tokio::select! {
        ended = timeout(limit, wait(session)) => ended.ok(),
        Ok(()) = tokio::signal::ctrl_c() => None,
    };
    let drills = drills
        .ok_or_else(|| Failure::timed_out("detached; the drill continues").hint(RESULT))??;
    session
        .console
        .print(&DrillsView::from(&drills), DrillsView::text)?;
    if drills.failure.is_empty() {
        return Ok(());
    }
    let message = format!("the drill could not restore {}", drills.failure);
    Err(Failure::new(Exit::Failed, "DRILL_FAILED", message).hint(
        "fleet replaces a failed archive's base backup by itself; for other data, find damaged objects \
         with fleet cluster backup verify, delete them, and run fleet cluster backup now",
    ))
}

async fn wait(session: &mut Session) -> Result<Drills> {
    let mut has_task = false;
    loop {
        let request = GetDrillsRequest {
            stale: session.globals.stale,
        };
        let drills = session.read(OffsiteClient::get_drills, request).await;
        let drills = drills.map_err(|it| if has_task { it.hint(RESULT) } else { it })?;
        if !drills.running {
            session.console.end_task(if drills.failure.is_empty() {
                "OK"
            } else {
                "failed"
            });
            return Ok(drills);
        }
        if !std::mem::replace(&mut has_task, true) {
            session
                .console
                .begin_task("Restoring all data from the bucket into temporary places");
        }
        let progress = DrillsView::from(&drills).progress();
        session.console.task_progress(progress.as_slice());
        sleep(POLL_INTERVAL).await;
    }
}
