//! Timers as a manifest or a crontab defines them.

use std::collections::BTreeMap;

use super::Run;
use crate::{ids::ServiceName, timer::Schedule};

/// Timers of one build, including those from crontabs.
pub const MAX_TIMERS: usize = 100;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Timer {
    pub schedule: Schedule,
    pub command: Run,
    /// Whether `${NAME}` in the words of the command is replaced. A crontab leaves that to its shell.
    pub expand: bool,
    /// Provides the code, variables, limits and placement rules.
    pub service: ServiceName,
    pub concurrency: Concurrency,
    pub parallelism: Parallelism,
    /// Assignments of a crontab. They override the variables of the release.
    pub variables: BTreeMap<String, String>,
}

/// What happens when a timer is due while an earlier run has not ended.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Concurrency {
    #[default]
    Allow,
    /// The new run is skipped.
    Forbid,
    /// The earlier run is stopped first.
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
