//! `fleet.v1.Timers`. A `TimerRun` is a skipped run, or one job of a run.

use fleet_model::{
    Command, Detail, State,
    command::TimerCommand,
    ids::{EnvironmentKey, TimerName},
    manifest::Parallelism,
    process::job::{Job, Origin},
    rules::timers::{self, ActiveTimer},
    status::notes,
};
use fleet_proto::v1::{self, ProcessStatus, timers_server::Timers};
use tonic::{Request, Status};

use super::{Api, Reply, instant, message, page, processes, receipt, reply, request_id, resolve};
use crate::errors::{invalid_field, rejected};

#[tonic::async_trait]
impl Timers for Api {
    async fn list(&self, call: Request<v1::ListTimersRequest>) -> Reply<v1::ListTimersResponse> {
        let request = message(call);
        let state = self.read(request.stale).await?;
        let key = resolve::environment_or_default(&state, &request.app, &request.environment)?;
        let history = history(&state, &key);
        let timers = timers::active(&state, &key)
            .map(|timer| to_api(timer, &history))
            .collect();
        reply(v1::ListTimersResponse { timers })
    }

    async fn run(&self, call: Request<v1::RunTimerRequest>) -> Reply<v1::RunTimerResponse> {
        let request = message(call);
        let id = request_id(&request.request_id)?;
        let (_, key) = self.target_environment(&request).await?;
        let command = Command::Timer(TimerCommand::Run {
            environment: key.clone(),
            name: TimerName::parse(&request.name).map_err(|error| {
                invalid_field("name", error.to_string(), "list the timers: fleet timers")
            })?,
        });
        let outcome = self.commit(&id, command).await?;
        let Detail::Placed(jobs) = &outcome.detail else {
            return Err(Status::internal("the timer returned no jobs"));
        };
        let state = self.quorum_read().await?;
        let runs = jobs
            .iter()
            .filter_map(|id| run(&state, state.jobs.get(*id)?));
        let mut receipt = receipt::of_environment(&outcome, &key);
        let job = jobs.first().and_then(|id| state.jobs.get(*id));
        let pending = job.and_then(|job| notes::pending_variables(&state, &job.release));
        receipt.notices.extend(pending);
        reply(v1::RunTimerResponse {
            runs: runs.collect(),
            receipt: Some(receipt),
        })
    }

    async fn history(
        &self,
        call: Request<v1::TimerHistoryRequest>,
    ) -> Reply<v1::TimerHistoryResponse> {
        let request = message(call);
        let state = self.read(request.stale).await?;
        let key = resolve::environment_or_default(&state, &request.app, &request.environment)?;
        let mut runs = history(&state, &key);
        if !request.name.is_empty() {
            runs.retain(|run| run.timer == request.name);
            // A timer that was removed can still have a history.
            if runs.is_empty() {
                timers::find(&state, &key, &request.name).map_err(rejected)?;
            }
        }
        let rows = runs.into_iter().map(|run| (sort_key(&run), run));
        let (runs, next_page_token) = page::paginate(rows, request.page_size, &request.page_token);
        reply(v1::TimerHistoryResponse {
            runs,
            next_page_token,
        })
    }
}

fn to_api(timer: ActiveTimer<'_>, history: &[v1::TimerRun]) -> v1::Timer {
    let runs = history
        .iter()
        .filter(|run| run.timer == timer.name.as_str());
    let newest = runs.clone().next().and_then(|run| run.time);
    // Of the parallel runs with the newest time, prefer one that has not completed successfully.
    let last = runs.take_while(|run| run.time == newest).min_by_key(|run| {
        run.process.as_ref().map(v1::Process::status) == Some(ProcessStatus::Complete)
    });
    v1::Timer {
        name: timer.name.to_string(),
        schedule: timer.spec.schedule.as_str().to_owned(),
        service: timer.spec.service.to_string(),
        command: timer.spec.command.to_string(),
        concurrency: timer.spec.concurrency.as_str().to_owned(),
        parallel_count: match timer.spec.parallelism {
            Parallelism::Count(count) => Some(count),
            Parallelism::EachNode => None,
        },
        next: timer.next().map(instant),
        last: last.cloned(),
    }
}

fn history(state: &State, key: &EnvironmentKey) -> Vec<v1::TimerRun> {
    let jobs = state.jobs.all().filter(|job| job.spec.environment == *key);
    let mut runs: Vec<_> = jobs.filter_map(|job| run(state, job)).collect();
    for (name, timer) in state.timers.get(key).into_iter().flatten() {
        runs.extend(timer.skipped.iter().map(|skipped| v1::TimerRun {
            timer: name.to_string(),
            time: Some(instant(skipped.scheduled)),
            skip_reason: skipped.reason.clone(),
            ..v1::TimerRun::default()
        }));
    }
    runs.sort_by_cached_key(sort_key);
    runs
}

/// Newest first.
fn sort_key(run: &v1::TimerRun) -> String {
    let age = page::key(u64::MAX - run.time.map_or(0, |time| time.unix_ms));
    let job = run.process.as_ref().map_or("", |process| &process.id);
    format!("{age} {} {:05} {job}", run.timer, run.index)
}

fn run(state: &State, job: &Job) -> Option<v1::TimerRun> {
    let Origin::Timer {
        name,
        scheduled,
        index,
    } = &job.spec.origin
    else {
        return None;
    };
    Some(v1::TimerRun {
        timer: name.clone(),
        time: Some(instant(scheduled.unwrap_or(job.created))),
        manual: scheduled.is_none(),
        index: *index,
        process: Some(processes::job::process(state, job)),
        skip_reason: String::new(),
    })
}
