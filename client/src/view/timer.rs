//! Timers and their runs.

use fleet_proto::v1::{Instant, ProcessStatus, Timer, TimerRun};
use serde::Serialize;

use super::word;
use crate::output::{Plain, elapsed, rfc3339, to_the_second};

/// `timers list`.
#[derive(Debug, Serialize)]
#[serde(transparent)]
pub(crate) struct TimerList(Vec<TimerView>);

#[derive(Debug, Serialize)]
struct TimerView {
    name: String,
    schedule: String,
    service: String,
    command: String,
    concurrency: String,
    parallel_count: Option<u32>,
    next: Moment,
    last: Option<RunView>,
}

/// `timers history` and `timers run`.
#[derive(Debug, Serialize)]
#[serde(transparent)]
pub(crate) struct TimerRunList(Vec<RunView>);

#[derive(Debug, Serialize)]
struct RunView {
    timer: String,
    time: Moment,
    manual: bool,
    user: String,
    job: String,
    index: u32,
    release_id: String,
    node: String,
    status: String,
    exit_status: Option<u32>,
    started: Moment,
    ended: Moment,
    duration_ms: Option<u64>,
    reason: String,
}

#[derive(Debug)]
struct Moment(Option<Instant>);

impl Serialize for Moment {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        rfc3339(self.0.as_ref()).serialize(serializer)
    }
}

impl TimerList {
    pub(crate) fn new(timers: Vec<Timer>) -> Self {
        let views = timers.into_iter().map(|timer| TimerView {
            name: timer.name,
            schedule: timer.schedule,
            service: timer.service,
            command: timer.command,
            concurrency: timer.concurrency,
            parallel_count: timer.parallel_count,
            next: Moment(timer.next),
            last: timer.last.map(RunView::from),
        });
        Self(views.collect())
    }

    pub(crate) fn text(&self) -> String {
        let mut table = Plain::new(&["NAME", "SCHEDULE", "SERVICE", "NEXT", "LAST", "COMMAND"]);
        for timer in &self.0 {
            table.row(vec![
                timer.name.clone(),
                timer.schedule.clone(),
                timer.service.clone(),
                timer
                    .next
                    .0
                    .map_or("never".into(), |at| to_the_second(Some(&at))),
                timer
                    .last
                    .as_ref()
                    .map(|run| run.status.clone())
                    .unwrap_or_default(),
                timer.command.clone(),
            ]);
        }
        table.render()
    }
}

impl From<TimerRun> for RunView {
    fn from(run: TimerRun) -> Self {
        let (status, reason) = match &run.process {
            Some(process) => {
                let status = word(
                    process.status,
                    "PROCESS_STATUS_",
                    ProcessStatus::as_str_name,
                );
                (status.to_lowercase(), process.reason.clone())
            }
            None => ("skipped".to_owned(), run.skip_reason),
        };
        let process = run.process.unwrap_or_default();
        let job = process.job.unwrap_or_default();
        let span = process.started.zip(job.ended);
        Self {
            timer: run.timer,
            time: Moment(run.time),
            manual: run.manual,
            user: job.user,
            job: process.id,
            index: run.index,
            release_id: process.release_id,
            node: process.node,
            status,
            exit_status: job.exit_status,
            started: Moment(process.started),
            ended: Moment(job.ended),
            duration_ms: span.map(|(start, end)| end.unix_ms.saturating_sub(start.unix_ms)),
            reason,
        }
    }
}

impl TimerRunList {
    pub(crate) fn new(runs: Vec<TimerRun>) -> Self {
        Self(runs.into_iter().map(RunView::from).collect())
    }

    pub(crate) fn text(&self) -> String {
        let mut table = Plain::new(&["TIME", "TIMER", "JOB", "STATUS", "EXIT", "DURATION", "NOTE"]);
        for run in &self.0 {
            let mut notes = Vec::from_iter(run.manual.then(|| format!("run by {}", run.user)));
            if !run.reason.is_empty() {
                notes.push(run.reason.clone());
            }
            table.row(vec![
                to_the_second(run.time.0.as_ref()),
                run.timer.clone(),
                run.job.clone(),
                run.status.clone(),
                run.exit_status
                    .map(|code| code.to_string())
                    .unwrap_or_default(),
                elapsed(run.started.0.as_ref(), run.ended.0.as_ref()),
                notes.join("; "),
            ]);
        }
        table.render()
    }
}
