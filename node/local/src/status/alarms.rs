//! Problems that a process detects on its own node.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use fleet_model::{
    ids::NodeId,
    status::{Problem, ProblemKind},
    time::Millis,
};
use tokio::time::Instant;

/// At most one alarm per kind and subject. Clones share the alarms.
#[derive(Clone, Debug, Default)]
pub struct Alarms(Arc<Mutex<Active>>);

type Active = BTreeMap<(ProblemKind, &'static str), Alarm>;

#[derive(Debug)]
struct Alarm {
    detail: String,
    since: Instant,
    until: Option<Instant>,
}

impl Alarms {
    /// Raises an alarm until it is cleared. An alarm that is already active keeps its start time.
    pub fn raise(&self, kind: ProblemKind, detail: impl Into<String>) {
        self.raise_for(kind, detail, Duration::MAX);
    }

    /// Raises an alarm that clears itself unless it is raised again within `span`.
    pub fn raise_for(&self, kind: ProblemKind, detail: impl Into<String>, span: Duration) {
        self.raise_about(kind, "", detail.into(), span);
    }

    pub(crate) fn raise_about(
        &self,
        kind: ProblemKind,
        subject: &'static str,
        detail: String,
        span: Duration,
    ) {
        let (mut active, now, key) = (self.active(), Instant::now(), (kind, subject));
        let alarm = Alarm {
            detail,
            since: active.get(&key).map_or(now, |alarm| alarm.since),
            until: now.checked_add(span),
        };
        active.insert(key, alarm);
    }

    pub fn clear(&self, kind: ProblemKind) {
        self.active().retain(|key, _| key.0 != kind);
    }

    pub fn details(&self) -> Vec<String> {
        let active = self.active();
        active.values().map(|alarm| alarm.detail.clone()).collect()
    }

    /// The details of the alarms that keep the process from serving.
    pub fn reasons_not_ready(&self) -> Vec<String> {
        let active = self.active();
        let blocking = active
            .iter()
            .filter(|((kind, _), _)| *kind != ProblemKind::DutyFailed);
        blocking.map(|(_, alarm)| alarm.detail.clone()).collect()
    }

    pub fn problems(&self, node: NodeId) -> Vec<Problem> {
        let problem = |((kind, _), alarm): (&(ProblemKind, _), &Alarm)| Problem {
            age: Millis::seconds(alarm.since.elapsed().as_secs()),
            ..Problem::new(node, *kind, &alarm.detail)
        };
        self.active().iter().map(problem).collect()
    }

    fn active(&self) -> MutexGuard<'_, Active> {
        let mut alarms = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        alarms.retain(|_, alarm| alarm.until.is_none_or(|until| Instant::now() < until));
        alarms
    }
}
