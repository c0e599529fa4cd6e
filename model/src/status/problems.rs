//! The one list of problems (docs/reference/problems.md). Every command, page, metric and channel
//! only filters it.

mod cluster;
mod data;
mod services;
mod status;
mod tracker;

use std::{cmp::Reverse, collections::BTreeSet};

pub use self::{cluster::slow_notes, status::Sections, tracker::Tracker};
use super::{Problem, ProblemKind, Severity};
use crate::{
    State, Time, history::visits::Visits, plan::Observations, rules::report::Waiting,
    team::problem::Key, text,
};

/// What a control node knows beside the state. Only the leader has more than `nodes`.
#[derive(Clone, Copy)]
pub struct Observed<'a> {
    /// From [`Monitor::problems`](super::Monitor::problems).
    pub nodes: &'a [Problem],
    pub is_leader: bool,
    pub waiting: &'a [Waiting],
    pub observations: &'a Observations,
    pub visits: &'a Visits,
}

/// The inputs of the detectors.
#[derive(Clone, Copy)]
struct Scene<'a> {
    state: &'a State,
    observed: Observed<'a>,
    tracker: &'a Tracker,
    now: Time,
}

impl Scene<'_> {
    /// Returns all conditions that hold now, however briefly. Several can have the same key.
    fn conditions(self) -> Vec<Problem> {
        let mut all = cluster::problems(self);
        all.extend(services::problems(self));
        all.extend(data::problems(self));
        if !self.observed.is_leader {
            let found = BTreeSet::from_iter(all.iter().map(Problem::key));
            let keys = self.state.team.incidents.keys();
            let unknown = keys.filter(|it| it.kind().needs_leader() && !found.contains(*it));
            all.extend(unknown.filter_map(|it| self.unchanged(it)));
        }
        for problem in &mut all {
            let environment = problem
                .environment
                .as_ref()
                .and_then(|it| self.state.environments.get(it));
            if environment.is_some_and(|it| it.preview.is_some()) {
                problem.severity = Severity::Note;
            }
        }
        // In an environment, causes come before their effects.
        all.sort_by_key(|it| it.environment.as_ref().map(|_| it.kind));
        all
    }

    /// Returns an open problem of an environment that cannot be observed now. It has not ended.
    fn unchanged(self, key: &Key) -> Option<Problem> {
        self.state.open_incident(key)?;
        let environment = self.state.environments.get(key.environment.as_ref()?)?;
        Some(Problem::of(
            &environment.key,
            &key.subject,
            key.kind(),
            key.title(),
        ))
    }
}

/// Makes one problem of those with the same key, and puts the worst first.
#[must_use]
pub fn merged(mut all: Vec<Problem>) -> Vec<Problem> {
    all.sort_by_cached_key(|it| (it.key(), Reverse(it.severity)));
    let groups = all.chunk_by(|a, b| a.key() == b.key());
    let mut all = Vec::from_iter(groups.map(|group| {
        let mut first = group[0].clone();
        first.detail = text::and_more(&first.detail, group.len() - 1);
        first
    }));
    all.sort_by_key(|it| (Reverse(it.severity), it.kind));
    all
}
