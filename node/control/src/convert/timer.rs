//! Timers: their definitions, state and commands.

use std::collections::BTreeMap;

use fleet_model::{
    Time,
    command::TimerCommand,
    ids::{EnvironmentKey, TimerName},
    manifest::{Concurrency, Parallelism, Timer},
    timer::{Schedule, Skipped, TimerState, Timers},
};
use fleet_proto::stored::{self, timer_command::Due};

use super::{DecodeError, Stored, all, all_stored, plain_enum, required};

plain_enum!(
    Concurrency,
    TimerConcurrency,
    "timer.concurrency",
    [Allow, Forbid, Replace]
);

pub(super) fn map_to_stored<'a, T: Stored + 'a>(
    map: impl IntoIterator<Item = (&'a TimerName, &'a T)>,
) -> BTreeMap<String, T::Wire> {
    map.into_iter()
        .map(|(name, value)| (name.to_stored(), value.to_stored()))
        .collect()
}

pub(super) fn map_from_stored<T: Stored>(
    wire: BTreeMap<String, T::Wire>,
) -> Result<BTreeMap<TimerName, T>, DecodeError> {
    wire.into_iter()
        .map(|(name, value)| Ok((TimerName::from_stored(name)?, T::from_stored(value)?)))
        .collect()
}

impl Stored for Timer {
    type Wire = stored::Timer;

    fn to_stored(&self) -> Self::Wire {
        stored::Timer {
            schedule: self.schedule.as_str().to_owned(),
            command: Some(self.command.to_stored()),
            expand: self.expand,
            service: self.service.to_stored(),
            concurrency: self.concurrency.to_stored(),
            count: match self.parallelism {
                Parallelism::Count(count) => Some(count),
                Parallelism::EachNode => None,
            },
            variables: self.variables.clone(),
        }
    }

    fn from_stored(wire: Self::Wire) -> Result<Self, DecodeError> {
        Ok(Self {
            schedule: Schedule::unchecked(wire.schedule),
            command: required(wire.command, "timer.command")?,
            expand: wire.expand,
            service: Stored::from_stored(wire.service)?,
            concurrency: Stored::from_stored(wire.concurrency)?,
            parallelism: wire.count.map_or(Parallelism::EachNode, Parallelism::Count),
            variables: wire.variables,
        })
    }
}

impl Stored for (EnvironmentKey, Timers) {
    type Wire = stored::EnvironmentTimers;

    fn to_stored(&self) -> Self::Wire {
        stored::EnvironmentTimers {
            environment: Some(self.0.to_stored()),
            timers: map_to_stored(&self.1),
        }
    }

    fn from_stored(wire: Self::Wire) -> Result<Self, DecodeError> {
        let key = required(wire.environment, "timers.environment")?;
        let timers = map_from_stored::<TimerState>(wire.timers)?;
        Ok((key, timers.into_iter().collect()))
    }
}

impl Stored for TimerState {
    type Wire = stored::TimerState;

    fn to_stored(&self) -> Self::Wire {
        stored::TimerState {
            cursor_ms: self.cursor.0,
            skipped: all_stored(&self.skipped),
        }
    }

    fn from_stored(wire: Self::Wire) -> Result<Self, DecodeError> {
        Ok(Self {
            cursor: Time(wire.cursor_ms),
            skipped: all(wire.skipped)?,
        })
    }
}

impl Stored for Skipped {
    type Wire = stored::SkippedRun;

    fn to_stored(&self) -> Self::Wire {
        stored::SkippedRun {
            scheduled_ms: self.scheduled.0,
            reason: self.reason.clone(),
        }
    }

    fn from_stored(wire: Self::Wire) -> Result<Self, DecodeError> {
        Ok(Self {
            scheduled: Time(wire.scheduled_ms),
            reason: wire.reason,
        })
    }
}

impl Stored for TimerCommand {
    type Wire = stored::TimerCommand;

    fn to_stored(&self) -> Self::Wire {
        let (Self::Fire {
            environment, name, ..
        }
        | Self::Run { environment, name }) = self;
        stored::TimerCommand {
            environment: Some(environment.to_stored()),
            name: name.to_stored(),
            due: match self {
                Self::Fire { first, last, .. } => Some(Due {
                    first_ms: first.0,
                    last_ms: last.0,
                }),
                Self::Run { .. } => None,
            },
        }
    }

    fn from_stored(wire: Self::Wire) -> Result<Self, DecodeError> {
        let environment = required(wire.environment, "timer.environment")?;
        let name = TimerName::from_stored(wire.name)?;
        Ok(match wire.due {
            Some(due) => Self::Fire {
                environment,
                name,
                first: Time(due.first_ms),
                last: Time(due.last_ms),
            },
            None => Self::Run { environment, name },
        })
    }
}
