//! Timers and their runs.

use fleet_proto::v1::{Timer, TimerRun};
use serde::Serialize;

use super::{List, enum_name, non_empty};
use crate::output::{Table, Time};

/// `timers list`.
pub(crate) type TimerList = List<TimerView>;

#[derive(Debug, Serialize)]
pub(crate) struct TimerView {
    name: String,
    schedule: String,
    service: String,
    command: String,
    /// Whether runs may overlap: `Allow`, `Forbid` or `Replace`.
    concurrency: String,
    /// The number of jobs per run. `None`: one on each node of the service.
    parallel_count: Option<u32>,
    next: Time,
    last: Option<RunView>,
}

/// `timers history` and `timers run`.
pub(crate) type TimerRunList = List<RunView>;

/// One job of a run, or a skipped run.
#[derive(Debug, Serialize)]
pub(crate) struct RunView {
    timer: String,
    /// The scheduled time, or when a manual run was requested.
    time: Time,
    manual: bool,
    user: String,
    job: String,
    /// The number of this job among the parallel jobs of the run (`TIMER_INDEX`).
    index: u32,
    release_id: String,
    node: String,
    status: String,
    exit_status: Option<u32>,
    started: Time,
    ended: Time,
    duration_ms: Option<u64>,
    reason: String,
}

impl From<&Timer> for TimerView {
    fn from(timer: &Timer) -> Self {
        Self {
            name: timer.name.clone(),
            schedule: timer.schedule.clone(),
            service: timer.service.clone(),
            command: timer.command.clone(),
            concurrency: timer.concurrency.clone(),
            parallel_count: timer.parallel_count,
            next: Time(timer.next),
            last: timer.last.as_ref().map(RunView::from),
        }
    }
}

impl TimerList {
    pub(crate) fn text(&self) -> String {
        Table::plain(&self.0)
            .column("NAME", |timer| &timer.name)
            .column("SCHEDULE", |timer| &timer.schedule)
            .column("SERVICE", |timer| &timer.service)
            .column("NEXT", |timer| match timer.next.0 {
                Some(_) => timer.next.to_the_second(),
                None => "never".to_owned(),
            })
            .column("LAST", |t| t.last.as_ref().map_or("", |run| &run.status))
            .column("COMMAND", |timer| &timer.command)
            .render()
    }
}

impl From<&TimerRun> for RunView {
    fn from(run: &TimerRun) -> Self {
        let run = run.clone();
        let (status, reason) = match &run.process {
            Some(process) => {
                let status = enum_name(process.status().as_str_name(), "PROCESS_STATUS_");
                (status.to_lowercase(), process.reason.clone())
            }
            None => ("skipped".to_owned(), run.skip_reason),
        };
        let process = run.process.unwrap_or_default();
        let job = process.job.unwrap_or_default();
        let span = process.started.zip(job.ended);
        Self {
            timer: run.timer,
            time: Time(run.time),
            manual: run.manual,
            user: job.user,
            job: process.id,
            index: run.index,
            release_id: process.release_id,
            node: process.node,
            status,
            exit_status: job.exit_status,
            started: Time(process.started),
            ended: Time(job.ended),
            duration_ms: span.map(|(start, end)| end.unix_ms.saturating_sub(start.unix_ms)),
            reason,
        }
    }
}

impl TimerRunList {
    pub(crate) fn text(&self) -> String {
        let notes = |run: &RunView| {
            let user = run.manual.then(|| format!("run by {}", run.user));
            Vec::from_iter(user.into_iter().chain(non_empty(&run.reason))).join("; ")
        };
        Table::plain(&self.0)
            .column("TIME", |run| run.time.to_the_second())
            .column("TIMER", |run| &run.timer)
            .column("JOB", |run| &run.job)
            .column("STATUS", |run| &run.status)
            .column("EXIT", |run| super::or_empty(run.exit_status))
            .column("DURATION", |run| run.started.duration_until(run.ended))
            .column("NOTE", notes)
            .render()
    }
}
