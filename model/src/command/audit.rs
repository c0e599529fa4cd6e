//! Appends to the audit log, and replaces its older records with compressed segments.

use std::sync::Arc;

use super::{Detail, Rejection, system_actor};
use crate::{
    State,
    cluster::event,
    rules::permission::OPERATOR,
    team::audit::{KEPT_FOR, MAX_BYTES, Record, Segment},
    time::Millis,
};

const OPERATOR_EVENT_INTERVAL: Millis = Millis::seconds(3_600);

pub(super) fn append(state: &mut State, mut record: Record, actor: &Arc<str>) {
    let now = state.now;
    // Once a cluster has users, the operator token is for emergencies.
    if *record.user == *OPERATOR
        && !state.team.users.is_empty()
        && now.distance(state.team.operator_reported) >= OPERATOR_EVENT_INTERVAL
    {
        state.team_mut().operator_reported = now;
        let message = format!("the operator token was used from {}", record.address);
        state.record(actor, None, "operator", event::operator::used(message));
    }
    (record.sequence, record.index, record.at) =
        (state.audit.last_sequence() + 1, state.index, now);
    state.audit.tail.insert(record.sequence, record.into());
}

pub(super) fn pack(state: &mut State, segment: Segment) -> Result<Detail, Rejection> {
    let log = &mut state.audit;
    let first = log.tail.get_min().map(|(first, _)| *first);
    if first != Some(segment.first) || !log.tail.contains_key(&segment.last) {
        return Err(Rejection::stale("the audit log"));
    }
    let rest = log.tail.range(segment.last + 1..);
    log.tail = rest
        .map(|(sequence, record)| (*sequence, record.clone()))
        .collect();
    // Only two expire for each new one, so a wrong clock cannot empty the log.
    for (last, old) in log.segments.clone().iter().take(2) {
        if state.now.since(old.until) > KEPT_FOR {
            log.segments.remove(last);
        }
    }
    log.segments.insert(segment.last, segment);
    while state
        .audit
        .segments
        .values()
        .map(|it| it.packed.len())
        .sum::<usize>()
        > MAX_BYTES
        && let Some((last, oldest)) = state.audit.segments.get_min().cloned()
    {
        state.audit.segments.remove(&last);
        let message = format!(
            "the audit log is full; its records until {} were deleted",
            oldest.until.utc()
        );
        state.record(
            &system_actor(),
            None,
            "audit",
            event::audit::truncated(message),
        );
    }
    Ok(Detail::Done)
}
