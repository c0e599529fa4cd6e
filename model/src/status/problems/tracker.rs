//! Measures how long conditions have held, and decides when a problem opens and closes.

use std::collections::{BTreeMap, BTreeSet};

use imbl::OrdMap;

use super::{Observed, Problem, ProblemKind, Scene, Severity};
use crate::{
    State, Time, command::ProblemChange, maps::retain, status::losses, team::problem::Key,
    time::Millis,
};

/// A condition that is absent for less than this keeps its age. It is more than two intervals.
const MAX_GAP: Millis = Millis::seconds(12);
/// A problem closes when it has been absent for its delay, but at most for this time. A new leader
/// closes none for as long, because it lacks reports.
const CLOSE_AFTER: Millis = Millis::seconds(30);
/// How long a node and its replicas may take to catch up after a reboot.
const CATCH_UP_TIME: Millis = Millis::seconds(60);

const MAX_PER_COMMAND: usize = 200;
/// Further problems are listed, but not sent.
const MAX_STORED: usize = 5_000;

/// The memory of one control node. A clone shares it.
#[derive(Clone, Debug, Default)]
pub struct Tracker {
    /// When each condition was seen first and last, by its key and by whether it is a note.
    seen: OrdMap<(Key, bool), [Time; 2]>,
    pub(super) losses: losses::Known,
}

impl Tracker {
    /// The time between two calls of [`Self::update`].
    pub const INTERVAL: Millis = Millis::seconds(5);

    /// Returns the problems. Several can have the same key; see [`merged`](super::merged). The state
    /// may be the part that a user can see.
    #[must_use]
    pub fn list(&self, state: &State, observed: Observed<'_>, now: Time) -> Vec<Problem> {
        let mut all = Scene {
            state,
            observed,
            tracker: self,
            now,
        }
        .conditions();
        all.retain_mut(|problem| {
            let (key, kind) = (problem.key(), problem.kind);
            let open = state.open_incident(&key).map(|it| it.since);
            let seen = self.recent(key, problem.severity == Severity::Note, now);
            problem.age = open
                .or(seen)
                .map_or(problem.age, |it| problem.age.max(now.since(it)));
            if open.is_some() || problem.age >= kind.delay() {
                return true;
            }
            problem.severity = problem.severity.min(Severity::Warning);
            // Until then, these say nothing that the others do not.
            !matches!(
                kind,
                ProblemKind::Down
                    | ProblemKind::Overloaded
                    | ProblemKind::Errors
                    | ProblemKind::Unstable
            )
        });
        all
    }

    /// Returns the command that the leader commits, if a problem has opened or closed.
    pub fn update(
        &mut self,
        state: &State,
        observed: Observed<'_>,
        now: Time,
    ) -> Option<ProblemChange> {
        if state.cluster.is_protected {
            self.losses.update(state, now);
        }
        let (mut opened, mut present) = (BTreeMap::new(), BTreeSet::new());
        let room = MAX_STORED
            .saturating_sub(state.team.incidents.len())
            .min(MAX_PER_COMMAND);
        for problem in (Scene {
            state,
            observed,
            tracker: self,
            now,
        })
        .conditions()
        {
            let (key, is_note) = (problem.key(), problem.severity == Severity::Note);
            let since = self
                .recent(key.clone(), is_note, now)
                .unwrap_or(now.minus(problem.age));
            self.seen.insert((key.clone(), is_note), [since, now]);
            let is_due = !is_note
                && now.since(since) >= problem.kind.delay()
                && !is_part_of_reboot(state, &problem, now);
            if is_due && opened.len() < room && state.open_incident(&key).is_none() {
                opened.insert(key.clone(), since);
            }
            // What a user does about a problem, such as maintenance, does not end it.
            present.insert(key);
        }
        retain(&mut self.seen, |_, [_, last]| {
            *last <= now && now.since(*last) <= CLOSE_AFTER
        });
        let has_reports = now.since(observed.observations.since) >= CLOSE_AFTER;
        let has_ended = |key: &&Key| {
            let last = self
                .seen
                .get(&((*key).clone(), false))
                .map(|[_, last]| *last);
            has_reports
                && state.open_incident(key).is_some()
                && !present.contains(*key)
                && last.is_none_or(|it| now.since(it) >= key.kind().delay())
        };
        let closed = Vec::from_iter(
            state
                .team
                .incidents
                .keys()
                .filter(has_ended)
                .take(MAX_PER_COMMAND)
                .cloned(),
        );
        let may_commit = observed.is_leader && !state.is_paused();
        (may_commit && opened.len() + closed.len() > 0)
            .then_some(ProblemChange::Record { opened, closed })
    }

    /// Returns the start of a condition that held at one of the last updates.
    pub(super) fn recent(&self, key: Key, is_note: bool, now: Time) -> Option<Time> {
        let [first, last] = *self.seen.get(&(key, is_note))?;
        (last <= now && now.since(last) <= MAX_GAP).then_some(first)
    }
}

/// A node and its replicas are missing in each reboot. That is listed, so that a script can wait for
/// its end, but it causes no alert. What the reboot stops has problems of its own.
fn is_part_of_reboot(state: &State, problem: &Problem, now: Time) -> bool {
    use ProblemKind::*;
    let is_catching_up = |at: Time| now.since(at) < CATCH_UP_TIME;
    let mut nodes = state
        .nodes
        .values()
        .filter(|it| it.is_rebooting() || it.rebooted_at.is_some_and(is_catching_up));
    match problem.kind {
        Unprotected | DatabaseUnprotected => nodes.next().is_some(),
        NotFollowing | NoQuorum | AgentLost | IngressLost | GatewayLost | NodeUnreachable => {
            nodes.any(|it| Some(it.id) == problem.node)
        }
        _ => false,
    }
}
