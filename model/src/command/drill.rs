//! Begins, advances and schedules drills.

use std::sync::Arc;

use fleet_wire::Wire;

use super::{
    Code, Rejection, checks::refuse_if_paused, restore, snapshot::lifecycle, system_actor,
};
use crate::{
    State,
    cluster::{
        drill::{Drills, MAX_INTERVAL, MIN_INTERVAL, Outcome},
        event,
    },
    data::restore::Purpose,
    maps::update,
    rules::drills,
    time::Millis,
};

#[derive(Clone, Debug, PartialEq, Eq, Wire)]
pub enum DrillCommand {
    /// Has no effect while one is running.
    #[wire(1)]
    Begin,
    #[wire(2)]
    Schedule {
        #[wire(1)]
        every: Option<Millis>,
    },
    /// From the planner: the step of [`drills::next_step_at`].
    #[wire(3)]
    Advance,
}

pub(super) fn apply(
    state: &mut State,
    command: &DrillCommand,
    actor: &Arc<str>,
) -> Result<(), Rejection> {
    let is_running = settings(state)?.is_running();
    match *command {
        DrillCommand::Begin => {
            refuse_if_paused(state)?;
            if state.backups.offsite.iter().all(|it| it.last.is_none()) {
                return Err(Rejection::new(Code::NoData, "the bucket has no backup yet")
                    .hint("write one: fleet cluster backup now"));
            }
            if is_running {
                Ok(())
            } else {
                begin(state, actor)
            }
        }
        DrillCommand::Schedule { every } => schedule(state, every, actor),
        DrillCommand::Advance if drills::next_step_at(state).is_none_or(|at| at > state.now) => {
            Err(Rejection::stale("the drill"))
        }
        DrillCommand::Advance if is_running => advance(state),
        DrillCommand::Advance => begin(state, actor),
    }
}

fn settings(state: &mut State) -> Result<&mut Drills, Rejection> {
    let offsite = state.backups.offsite.as_mut();
    offsite.map(|it| &mut it.drills).ok_or_else(|| {
        Rejection::new(Code::NoData, "no bucket is set up for backups")
            .hint("fleet cluster backup bucket s3://BUCKET/PREFIX")
    })
}

fn schedule(state: &mut State, every: Option<Millis>, actor: &Arc<str>) -> Result<(), Rejection> {
    if every.is_some_and(|it| !(MIN_INTERVAL..=MAX_INTERVAL).contains(&it)) {
        let message = "the interval of drills must be from 1h to 366d";
        return Err(Rejection::new(Code::InvalidValue, message));
    }
    settings(state)?.every = every;
    let message = every.map_or("scheduled drills are off".to_owned(), |it| {
        format!("a drill runs every {}", it.rounded())
    });
    state.record(
        actor,
        None,
        "drill",
        event::backup::schedule_changed(message),
    );
    Ok(())
}

fn begin(state: &mut State, actor: &Arc<str>) -> Result<(), Rejection> {
    let now = Some(state.now);
    let drills = settings(state)?;
    (drills.began, drills.step_began) = (now, now);
    update(&mut state.snapshot_histories, |it| it.drilled.clear());
    state.record(
        actor,
        None,
        "drill",
        event::backup::drill_started("a drill has begun"),
    );
    Ok(())
}

fn advance(state: &mut State) -> Result<(), Rejection> {
    let next = drills::outcomes(state).find(|(.., outcome)| outcome.is_none());
    let Some((key, source)) = next.map(|(key, source, _)| (key.clone(), source)) else {
        return end(state);
    };
    settings(state)?.step_began = Some(state.now);
    match drills::item(state, &key, &source) {
        Some(item) => drop(restore::begin(
            state,
            &key,
            Purpose::Drill,
            vec![item],
            Vec::new(),
            &system_actor(),
        )?),
        None => {
            let outcome = Outcome {
                failure: Some("the bucket has no copy of it".to_owned()),
                ..Outcome::default()
            };
            lifecycle::history(state, &key)
                .drilled
                .insert(source, outcome);
        }
    }
    Ok(())
}

fn end(state: &mut State) -> Result<(), Rejection> {
    let failures = drills::outcomes(state).filter_map(|(key, source, outcome)| {
        Some(format!("{source} of {key}: {}", outcome?.failure.as_ref()?))
    });
    let failure = match &Vec::from_iter(failures)[..] {
        [] => None,
        [only] => Some(only.clone()),
        [first, others @ ..] => Some(format!("{first} (and {} more)", others.len())),
    };
    let now = state.now;
    let drills = settings(state)?;
    let began = drills.began.unwrap_or(now);
    let event = match &failure {
        Some(reason) => event::backup::drill_failed(reason, format!("the drill failed: {reason}")),
        None => {
            let took = now.since(began);
            drills.passed = Some((began, took));
            event::backup::drill_passed(format!("the drill has restored all data in {took}"))
        }
    };
    (drills.step_began, drills.failure) = (None, failure);
    state.record(&system_actor(), None, "drill", event);
    Ok(())
}

/// Ends the running drill and forgets the results, because they are about other backups.
pub(super) fn reset(state: &mut State) {
    if let Ok(drills) = settings(state) {
        *drills = Drills {
            every: drills.every,
            ..Drills::default()
        };
    }
    for restore in state
        .restores
        .clone()
        .values()
        .filter(|it| it.purpose == Purpose::Drill)
    {
        restore::end(state, restore.id, Some("the bucket has changed".to_owned()));
    }
    update(&mut state.snapshot_histories, |it| it.drilled.clear());
}
