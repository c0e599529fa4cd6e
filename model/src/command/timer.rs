//! Starts the runs of timers and moves their cursors.

use std::{collections::BTreeSet, sync::Arc};

use fleet_wire::{Field, Fields, Wire, Writer};

use super::{Code, Detail, Rejection, job, system_actor};
use crate::{
    State, Time,
    app::timer::{KEPT_SKIPPED, Skipped, Timers},
    cluster::event::{self, Description},
    ids::{EnvironmentKey, FrontendId, LoadedKey, NodeId, TimerName},
    manifest::{Concurrency, Parallelism},
    maps::update,
    process::job::{JobOptions, JobSpec, MAX_ACTIVE_PER_ENVIRONMENT, Origin},
    rules::timers::{self, ActiveTimer},
    time::Millis,
};

/// The longest that a timer pauses after the clock was set back. cron has the same limit.
const MAX_PAUSE: Millis = Millis::seconds(3 * 3600);

/// The maximum number of unfinished jobs of one timer, so that a command that hangs cannot use up
/// the job limit of its environment.
const MAX_OVERLAPPING_JOBS: usize = MAX_ACTIVE_PER_ENVIRONMENT / 2;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TimerCommand {
    /// From the planner: the scheduled times from `first` to `last` are due. Only `last` runs.
    Fire {
        environment: EnvironmentKey,
        name: TimerName,
        first: Time,
        last: Time,
    },
    /// An additional run, which does not affect the schedule.
    Run {
        environment: EnvironmentKey,
        name: TimerName,
    },
}

/// Encodes both variants as one message. Only `Fire` has field 3, with its first and last time.
impl Wire for TimerCommand {
    fn write_fields(&self, out: &mut Writer) {
        let (Self::Fire {
            environment, name, ..
        }
        | Self::Run { environment, name }) = self;
        environment.write_field(1, out);
        name.write_field(2, out);
        if let Self::Fire { first, last, .. } = self {
            (*first, *last).write_field(3, out);
        }
    }

    fn read_fields(fields: &Fields<'_>) -> fleet_wire::Result<Self> {
        let (environment, name) = Wire::read_fields(fields)?;
        Ok(match Option::read_field(3, fields)? {
            Some((first, last)) => Self::Fire {
                environment,
                name,
                first,
                last,
            },
            None => Self::Run { environment, name },
        })
    }
}

pub(super) fn apply(
    state: &mut State,
    command: TimerCommand,
    actor: &Arc<str>,
) -> Result<Detail, Rejection> {
    match command {
        TimerCommand::Fire {
            environment,
            name,
            first,
            last,
        } => fire(state, &environment, &name, first, last),
        TimerCommand::Run { environment, name } => {
            let jobs = start(state, &environment, &name, None, actor)?;
            let event = event::timer::started_manually("started manually");
            record(state, &environment, &name, event, actor);
            Ok(Detail::Placed(jobs))
        }
    }
}

fn fire(
    state: &mut State,
    key: &EnvironmentKey,
    name: &TimerName,
    first: Time,
    last: Time,
) -> Result<Detail, Rejection> {
    let mut timer = match timers::find(state, key, name.as_str()) {
        Ok(timer) if timer.state.cursor < first && last <= state.now => timer.state.clone(),
        _ => return Err(Rejection::stale(format_args!("timer {name}"))),
    };
    if first < last {
        let span = last.since(first).rounded();
        let reason = format!("missed its runs for {span} (outage or clock step)");
        record(
            state,
            key,
            name,
            event::timer::missed(&reason),
            &system_actor(),
        );
        timer.skipped.push(Skipped {
            scheduled: first,
            reason,
        });
    }
    if !has_run(state, key, name, last)
        && let Err(rejection) = start(state, key, name, Some(last), &system_actor())
    {
        let reason = rejection.message;
        // Record no event for a run that `Concurrency::Forbid` skips. That is routine, and would
        // displace other events.
        if rejection.code != Code::InUse {
            let event = event::timer::failed(&reason, format!("did not run: {reason}"));
            record(state, key, name, event, &system_actor());
        }
        timer.skipped.push(Skipped {
            scheduled: last,
            reason,
        });
    }
    timer.cursor = last;
    let excess = timer.skipped.len().saturating_sub(KEPT_SKIPPED);
    timer.skipped.drain(..excess);
    let timers = state.timers.entry(key.clone()).or_default();
    timers.insert(name.clone(), timer);
    Ok(Detail::Done)
}

/// Whether a job exists for this scheduled time. A time can become due again after
/// [`rewind_cursors`].
fn has_run(state: &State, key: &EnvironmentKey, name: &TimerName, time: Time) -> bool {
    state.jobs.all().any(|job| {
        matches!(job.spec.origin, Origin::Timer { scheduled, .. } if scheduled == Some(time))
            && job.timer() == Some(name.as_str())
            && job.spec.environment == *key
    })
}

/// Creates all jobs of a run, or changes nothing. `scheduled` is `None` for a manual run.
fn start(
    state: &mut State,
    key: &EnvironmentKey,
    name: &TimerName,
    scheduled: Option<Time>,
    actor: &Arc<str>,
) -> Result<Vec<FrontendId>, Rejection> {
    let timer = timers::find(state, key, name.as_str())?;
    let mut changed = state.clone();
    for earlier in timers::running(state, key, name.as_str()) {
        match timer.spec.concurrency {
            Concurrency::Allow => break,
            Concurrency::Replace => job::stop(&mut changed, earlier.id, "replaced by the next run"),
            Concurrency::Forbid => {
                let job = earlier.name();
                let message = format!("{job} has not ended, and concurrency is Forbid");
                let hint = format!("wait, or stop it: fleet ps stop {job}");
                return Err(Rejection::new(Code::InUse, message).hint(hint));
            }
        }
    }
    let mut jobs = Vec::new();
    for (index, node) in (0..).zip(nodes(state, key, timer)?) {
        let spec = JobSpec {
            environment: key.clone(),
            service: timer.spec.service.clone(),
            command: timer.spec.command.clone(),
            origin: Origin::Timer {
                name: name.to_string(),
                scheduled,
                index,
            },
            options: JobOptions {
                variables: timer.spec.variables.clone(),
                expand_variables: timer.spec.expand_variables,
                // A node that loses contact with the cluster kills a singleton job, so that it
                // cannot overlap with a later run.
                singleton: timer.spec.concurrency != Concurrency::Allow,
                node,
                ..JobOptions::default()
            },
        };
        jobs.push(job::create(
            &mut changed,
            spec,
            &timer.loaded.release,
            actor,
        )?);
    }
    if timer.spec.concurrency == Concurrency::Allow
        && timers::running(&changed, key, name.as_str()).count()
            > MAX_OVERLAPPING_JOBS.max(jobs.len())
    {
        let message = format!("a timer can have at most {MAX_OVERLAPPING_JOBS} unfinished jobs");
        let hint = "wait, or stop one: fleet ps stop ID";
        return Err(Rejection::new(Code::LimitReached, message).hint(hint));
    }
    *state = changed;
    Ok(jobs)
}

/// The node for each job of a run; `None` means any.
fn nodes(
    state: &State,
    key: &EnvironmentKey,
    timer: ActiveTimer<'_>,
) -> Result<Vec<Option<NodeId>>, Rejection> {
    if let Parallelism::Count(count) = timer.spec.parallelism {
        return Ok((0..count).map(|_| None).collect());
    }
    let service = &timer.spec.service;
    // Use all releases: during a deploy, the active one may have no frontend left.
    let nodes: BTreeSet<NodeId> = state
        .loaded_in(key)
        .flat_map(|(loaded, _)| state.frontends_of(loaded))
        .filter(|frontend| frontend.service == *service && frontend.is_live())
        .map(|frontend| frontend.node)
        .collect();
    if nodes.is_empty() {
        let message = format!("service {service} has no frontends");
        return Err(Rejection::new(Code::NotReady, message));
    }
    Ok(nodes.into_iter().map(Some).collect())
}

fn record(
    state: &mut State,
    key: &EnvironmentKey,
    name: &TimerName,
    event: Description,
    actor: &Arc<str>,
) {
    let event = event.after(format!("timer {name}"));
    state.record(actor, Some(key), name.to_string(), event);
}

/// Updates the timers just before `incoming` becomes the active release. A timer with the same name
/// and schedule continues, so a deploy neither repeats nor drops a run. For a new or changed timer,
/// the schedule starts at the current time.
pub(super) fn activate(state: &mut State, incoming: &LoadedKey) {
    let key = &incoming.environment;
    let Some(loaded) = state.loaded.get(incoming) else {
        return;
    };
    // Outgoing timers keep their history, for a rollback.
    let mut timers: Timers = timers::active(state, key)
        .map(|timer| (timer.name.clone(), timer.state.clone()))
        .collect();
    let outgoing = timers::active_release(state, key);
    for (name, spec) in &loaded.manifest.timers {
        let known = state.timers.get(key).and_then(|timers| timers.get(name));
        let mut timer = known.cloned().unwrap_or_default();
        let before = outgoing.and_then(|outgoing| outgoing.manifest.timers.get(name));
        if before.is_none_or(|before| before.schedule != spec.schedule) {
            timer.cursor = timer.cursor.max(state.now);
        }
        timers.insert(name.clone(), timer);
    }
    if timers.is_empty() {
        state.timers.remove(key);
    } else {
        state.timers.insert(key.clone(), timers);
    }
}

/// Resets the cursors that are far in the future after the clock was set back. Otherwise a clock
/// that was a month ahead would stop timers for a month.
pub(super) fn rewind_cursors(state: &mut State) {
    reset_cursors(state, |cursor, now| cursor.since(now) > MAX_PAUSE);
}

/// Skips all scheduled times up to now. After a restore or recovery, they may already have run in
/// the lost part of the log.
pub(super) fn skip_to_now(state: &mut State) {
    reset_cursors(state, |cursor, now| cursor < now);
}

fn reset_cursors(state: &mut State, applies: fn(Time, Time) -> bool) {
    let now = state.now;
    update(&mut state.timers, |timers| {
        update(timers, |timer| {
            if applies(timer.cursor, now) {
                timer.cursor = now;
            }
        });
    });
}
