//! Records the beginnings and ends of problems, their mutes, and the heartbeat.

use std::sync::Arc;

use fleet_wire::Wire;

use super::{Code, Detail, Rejection, team};
use crate::{
    State, Time,
    cluster::event,
    maps::retain,
    team::problem::{Heartbeat, Incident, Key, MERGE_WINDOW},
    time::Millis,
};

const MAX_MUTE: Millis = Millis::seconds(30 * 24 * 3_600);
const MAX_MUTES: usize = 1_000;

#[derive(Clone, Debug, PartialEq, Eq, Wire)]
pub enum ProblemChange {
    /// From the leader. Each problem that has opened comes with its start.
    #[wire(1)]
    Record {
        #[wire(1)]
        opened: std::collections::BTreeMap<Key, Time>,
        #[wire(2)]
        closed: Vec<Key>,
    },
    /// A span of 0 ends the mute.
    #[wire(2)]
    Mute {
        #[wire(1)]
        key: Key,
        #[wire(2)]
        span: Millis,
    },
    #[wire(3)]
    SetHeartbeat {
        #[wire(1)]
        url: Option<String>,
    },
    /// From the leader.
    #[wire(4)]
    RecordHeartbeat {
        #[wire(1)]
        failure: Option<String>,
    },
}

pub(super) fn apply(
    state: &mut State,
    change: ProblemChange,
    actor: &Arc<str>,
) -> Result<Detail, Rejection> {
    let now = state.now;
    match change {
        ProblemChange::Record { opened, closed } => {
            retain(&mut state.team_mut().incidents, |_, it| {
                it.ended.is_none_or(|at| now.since(at) < MERGE_WINDOW)
            });
            closed.iter().for_each(|key| close(state, key, actor));
            for (key, since) in opened {
                open(state, key, since.min(now), actor);
            }
        }
        ProblemChange::Mute { key, span } => mute(state, key, span, actor)?,
        ProblemChange::SetHeartbeat { url } => {
            state.team_mut().heartbeat = url.map(|url| Heartbeat { url, failure: None });
        }
        ProblemChange::RecordHeartbeat { failure } => {
            let heartbeat = state.team_mut().heartbeat.as_mut();
            heartbeat
                .ok_or_else(|| Rejection::stale("the heartbeat"))?
                .failure = failure;
        }
    }
    Ok(Detail::Done)
}

fn open(state: &mut State, key: Key, since: Time, actor: &Arc<str>) {
    if state.open_incident(&key).is_some() {
        return;
    }
    let incident = Incident {
        since,
        sequence: state.next_event,
        ended: None,
        recurs: state.team.incidents.contains_key(&key),
    };
    let event = event::problem::opened(&key, key.kind().severity().as_str(), key.title());
    state.record(actor, key.environment.as_ref(), &key.subject, event);
    state.team_mut().incidents.insert(key, incident);
}

fn close(state: &mut State, key: &Key, actor: &Arc<str>) {
    if state.open_incident(key).is_some() {
        state.team_mut().incidents[key].ended = Some(state.now);
        let event = event::problem::closed(key, format!("Resolved: {}", key.title()));
        state.record(actor, key.environment.as_ref(), &key.subject, event);
    }
}

fn mute(state: &mut State, key: Key, span: Millis, actor: &Arc<str>) -> Result<(), Rejection> {
    if span > MAX_MUTE {
        return Err(Rejection::new(
            Code::InvalidValue,
            "a problem can be muted for at most 30d",
        ));
    }
    let now = state.now;
    let mutes = &mut state.team_mut().mutes;
    retain(mutes, |_, until| *until > now);
    let was_muted = mutes.remove(&key).is_some();
    let message = if span > Millis(0) {
        team::check_limit(mutes.len(), MAX_MUTES, "muted problems")?;
        mutes.insert(key.clone(), now.plus(span));
        format!("{key} is muted for {}", span.rounded())
    } else if was_muted {
        format!("{key} is no longer muted")
    } else {
        return Err(
            Rejection::new(Code::UnknownRule, format!("{key} is not muted"))
                .hint("see: fleet problems"),
        );
    };
    let event = event::problem::muted(&key, span.0, message);
    state.record(actor, key.environment.as_ref(), &key.subject, event);
    Ok(())
}
