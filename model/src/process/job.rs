//! Jobs: processes that run one command of a release to completion (docs/reference/jobs.md).
//!
//! A job starts at most once. Its worker first fetches the code and reports that it is ready, and
//! starts the process only after that report is committed. Until then the job can move to another
//! node.

use std::{collections::BTreeMap, fmt, sync::Arc};

use fleet_wire::{Wire, with};
use imbl::OrdMap;

use crate::{
    Time,
    ids::{EnvironmentKey, FrontendId, LoadedKey, NodeId, ReleaseId, ServiceName},
    manifest::{Compute, Run},
    process::frontend::Exit,
    time::Millis,
};

/// Limits on jobs that have not ended.
pub const MAX_ACTIVE_PER_ENVIRONMENT: usize = 200;
pub const MAX_ACTIVE: usize = 2_000;

/// The number of ended jobs that are kept for each timer, and for the one-off commands of each
/// environment.
pub const KEPT_PER_GROUP: usize = 100;
/// The number of ended jobs that are kept in the cluster.
pub const KEPT: usize = 2_000;

/// Limit on the command, variables and labels of a job together.
pub const MAX_SPEC_BYTES: usize = 16 * 1024;

/// A job that has not started after this time fails.
pub const START_DEADLINE: Millis = Millis::seconds(900);

/// A job fails when its node has been lost for this time.
pub const LOST_DEADLINE: Millis = Millis::seconds(600);

/// What a job runs, and how.
#[derive(Clone, Debug, PartialEq, Eq, Wire)]
pub struct JobSpec {
    #[wire(1)]
    pub environment: EnvironmentKey,
    #[wire(2)]
    pub service: ServiceName,
    /// A single string runs in a shell, like the command of a service. In a list of words,
    /// variables are replaced only with [`JobOptions::expand_variables`].
    #[wire(3)]
    pub command: Run,
    #[wire(flatten)]
    pub origin: Origin,
    #[wire(flatten)]
    pub options: JobOptions,
}

#[derive(Clone, Debug, PartialEq, Eq, Wire)]
pub enum Origin {
    /// `fleet run`.
    #[wire(4)]
    Command {
        /// No client is waiting for the output.
        #[wire(1)]
        detached: bool,
        #[wire(2)]
        terminal: Option<Terminal>,
    },
    #[wire(5)]
    Timer {
        #[wire(1)]
        name: String,
        /// The time at which the timer was due; `None` for `fleet timers run`.
        #[wire(2)]
        scheduled: Option<Time>,
        /// A timer can start several jobs at once. This is the job's position among them, passed as
        /// `TIMER_INDEX`.
        #[wire(3)]
        index: u32,
    },
}

/// The initial size of a pseudo-terminal.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Wire)]
pub struct Terminal {
    #[wire(1)]
    pub rows: u32,
    #[wire(2)]
    pub columns: u32,
}

/// How a job differs from a frontend of its service.
#[derive(Clone, Debug, Default, PartialEq, Eq, Wire)]
pub struct JobOptions {
    /// Added to the variables of the service.
    #[wire(6)]
    pub variables: BTreeMap<String, String>,
    /// Unset values are filled in from the service when the job is created.
    #[wire(7)]
    pub requests: Compute,
    #[wire(8)]
    pub limits: Compute,
    /// Replaces the labels that the service requires of a node.
    #[wire(9, with = with::wrapped)]
    pub node_selector: Option<BTreeMap<String, String>>,
    /// The only node that may run it.
    #[wire(10)]
    pub node: Option<NodeId>,
    /// The maximum run time, counted from the start of the process.
    #[wire(11)]
    pub timeout: Option<Millis>,
    /// `${NAME}` in the words of the command is replaced, as for a service.
    #[wire(14)]
    pub expand_variables: bool,
    /// It is the `release` command of the manifest, which must succeed before a deploy proceeds.
    #[wire(2400)]
    pub is_release_command: bool,
    /// ENTRYPOINT of the image does not precede the command.
    #[wire(12)]
    pub skip_entrypoint: bool,
    /// A worker that loses contact with the control nodes kills the job, so the job counts as ended
    /// once its node is lost.
    #[wire(13)]
    pub singleton: bool,
}

/// A process that runs one command of a release to completion: that of `fleet run`, of a timer, or
/// the release command.
#[derive(Clone, Debug, PartialEq, Eq, Wire)]
pub struct Job {
    #[wire(1)]
    pub id: FrontendId,
    #[wire(2)]
    pub spec: JobSpec,
    /// The release and its build are kept until the job ends. The release need not be loaded.
    #[wire(3)]
    pub release: ReleaseId,
    #[wire(4)]
    pub release_name: String,
    #[wire(5)]
    pub user: Arc<str>,
    #[wire(6)]
    pub created: Time,
    #[wire(7)]
    pub node: Option<NodeId>,
    /// When its worker was allowed to start it. From then on it cannot move to another node.
    #[wire(8)]
    pub started: Option<Time>,
    #[wire(9)]
    pub pid: Option<u32>,
    /// Why it is being stopped.
    #[wire(10, unhashed)]
    pub stop_reason: Option<String>,
    #[wire(11)]
    pub end: Option<End>,
    /// Log index of the last change.
    #[wire(12)]
    pub revision: u64,
}

#[derive(Clone, Debug, PartialEq, Eq, Wire)]
pub struct End {
    #[wire(1)]
    pub at: Time,
    /// The exit status. Its `output` is empty, because the output is in the logs.
    #[wire(2)]
    pub exit: Option<Exit>,
    /// Empty if the command exited by itself.
    #[wire(3, unhashed)]
    pub reason: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Status {
    Pending,
    Starting,
    Running,
    Stopping,
    /// Its node is lost; it may still be running there.
    Lost,
    /// Exited by itself with status 0.
    Complete,
    Failed,
}

/// What happens to a job at a deadline.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Expiry {
    /// Its worker stops it.
    Stop(String),
    /// It ends without a report from its worker.
    Abandon(String),
}

impl Job {
    /// Its name in `ps` and in the logs.
    #[must_use]
    pub fn name(&self) -> String {
        format!("{}-{}", self.spec.service, self.id)
    }

    /// The name of the timer that created it.
    #[must_use]
    pub fn timer(&self) -> Option<&str> {
        match &self.spec.origin {
            Origin::Timer { name, .. } => Some(name),
            Origin::Command { .. } => None,
        }
    }

    #[must_use]
    pub fn release_key(&self) -> LoadedKey {
        LoadedKey {
            environment: self.spec.environment.clone(),
            release: self.release.clone(),
        }
    }

    /// Returns its group: its environment and timer. The jobs of one group share a limit on their
    /// history.
    fn group(&self) -> (&EnvironmentKey, Option<&str>) {
        (&self.spec.environment, self.timer())
    }
}

impl End {
    #[must_use]
    pub fn is_success(&self) -> bool {
        self.reason.is_empty() && self.exit.as_ref().is_some_and(|exit| exit.code == Some(0))
    }
}

impl fmt::Display for End {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.exit {
            Some(exit) if self.reason.is_empty() => exit.fmt(f),
            _ => f.write_str(&self.reason),
        }
    }
}

/// All jobs. Ended ones are kept apart, so that the history adds no cost to planning.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Jobs {
    active: OrdMap<FrontendId, Arc<Job>>,
    ended: OrdMap<FrontendId, Arc<Job>>,
}

impl Jobs {
    #[must_use]
    pub fn get(&self, id: FrontendId) -> Option<&Job> {
        let found = self.active.get(&id).or_else(|| self.ended.get(&id));
        found.map(Arc::as_ref)
    }

    /// Jobs that have not ended, oldest first.
    pub fn active(&self) -> impl Iterator<Item = &Job> {
        self.active.values().map(Arc::as_ref)
    }

    /// Jobs that have ended, in the order of their creation.
    pub fn ended(&self) -> impl Iterator<Item = &Job> {
        self.ended.values().map(Arc::as_ref)
    }

    pub fn all(&self) -> impl Iterator<Item = &Job> {
        self.ended().chain(self.active())
    }

    /// Returns the old and new versions of the active jobs that differ in `new`.
    pub(crate) fn changed_in<'a>(&'a self, new: &'a Self) -> impl Iterator<Item = &'a Job> {
        crate::maps::changed_values(&self.active, &new.active).map(|it| &**it)
    }

    pub fn active_on(&self, node: NodeId) -> impl Iterator<Item = &Job> {
        self.active().filter(move |job| job.node == Some(node))
    }

    pub fn active_in<'a>(&'a self, key: &'a EnvironmentKey) -> impl Iterator<Item = &'a Job> {
        self.active().filter(|job| job.spec.environment == *key)
    }

    /// Adds or replaces a job.
    pub fn put(&mut self, job: Job) {
        if job.end.is_some() {
            self.active.remove(&job.id);
            self.ended.insert(job.id, Arc::new(job));
        } else {
            self.active.insert(job.id, Arc::new(job));
        }
    }

    /// Adds a job that has just ended, and keeps the history within its limits.
    pub(crate) fn archive(&mut self, job: Job) {
        if let Some(expired) = self.displaced_by(&job) {
            self.ended.remove(&expired);
        }
        self.put(job);
    }

    /// Returns the ended job to remove for `job`. If the whole history is full, it comes from the
    /// largest group, so frequent timers do not displace rare ones.
    fn displaced_by(&self, job: &Job) -> Option<FrontendId> {
        let members = |group| self.ended().filter(move |other| other.group() == group);
        let group = if members(job.group()).count() >= KEPT_PER_GROUP {
            job.group()
        } else if self.ended.len() >= KEPT {
            let mut sizes = BTreeMap::new();
            for other in self.ended() {
                *sizes.entry(other.group()).or_insert(0) += 1;
            }
            sizes.into_iter().max_by_key(|(_, size)| *size)?.0
        } else {
            return None;
        };
        Some(members(group).min_by_key(|other| other.revision)?.id)
    }

    pub(crate) fn remove_history(&mut self, key: &EnvironmentKey) {
        crate::maps::retain(&mut self.ended, |_, job| job.spec.environment != *key);
    }
}
