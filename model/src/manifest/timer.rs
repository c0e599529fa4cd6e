//! The definition of a timer in a manifest or a crontab.

use std::collections::BTreeMap;

use fleet_wire::{Field, Fields, Value, Wire, Writer};

use super::Run;
use crate::{ids::ServiceName, manifest::Schedule};

/// The maximum number of timers of one build, including those from crontabs.
pub const MAX_TIMERS: usize = 100;

/// A command that runs on a cron schedule. Each run has one or more jobs.
#[derive(Clone, Debug, PartialEq, Eq, Wire)]
pub struct Timer {
    #[wire(1)]
    pub schedule: Schedule,
    #[wire(2)]
    pub command: Run,
    /// Whether `${NAME}` in the words of the command is replaced. It is `false` for a crontab,
    /// because the shell expands variables there.
    #[wire(7)]
    pub expand_variables: bool,
    /// The service that provides the code, variables, limits and placement rules.
    #[wire(3)]
    pub service: ServiceName,
    #[wire(4)]
    pub concurrency: Concurrency,
    #[wire(5)]
    pub parallelism: Parallelism,
    /// The variable assignments of a crontab. They override the variables of the release.
    #[wire(6)]
    pub variables: BTreeMap<String, String>,
}

/// What happens when a timer is due while an earlier run has not ended.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Wire)]
pub enum Concurrency {
    #[default]
    #[wire(1)]
    Allow,
    /// The new run is skipped.
    #[wire(2)]
    Forbid,
    /// The earlier run is stopped first.
    #[wire(3)]
    Replace,
}

impl Concurrency {
    pub const ALL: [Self; 3] = [Self::Allow, Self::Forbid, Self::Replace];

    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Allow => "Allow",
            Self::Forbid => "Forbid",
            Self::Replace => "Replace",
        }
    }
}

/// How many jobs a run has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Parallelism {
    Count(u32),
    /// One on each node that runs a frontend of the service.
    EachNode,
}

/// Encodes `Count` as an optional number. An absent field means `EachNode`.
impl Field for Parallelism {
    fn write_field(&self, number: u32, out: &mut Writer) {
        if let Self::Count(count) = self {
            count.write_present(number, out);
        }
    }

    fn read_field(number: u32, fields: &Fields<'_>) -> fleet_wire::Result<Self> {
        Ok(Option::read_field(number, fields)?.map_or(Self::EachNode, Self::Count))
    }
}
