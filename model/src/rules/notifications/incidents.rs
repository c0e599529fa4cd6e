//! Compares the problems that a channel has received with those that the cluster has.

use std::collections::BTreeSet;

use super::{MAX_OPEN, Notification};
use crate::{
    State, Time,
    data::volume::Kind,
    ids::EnvironmentKey,
    team::{
        channel::{Channel, Progress},
        problem::{Incident, Key, ProblemKind},
    },
    time::Millis,
};

/// The end of a problem that recurs is sent after this time without it.
const QUIET_AFTER: Millis = Millis::seconds(600);
/// Problems that begin within this time of each other are taken for cause and effect.
const RELATED_WITHIN: Millis = Millis::seconds(90);
/// The time that effects have to end after their cause.
const RECOVERY: Millis = Millis::seconds(120);
const MAX_NAMES: usize = 10;

pub(super) fn next(
    state: &State,
    channel: &Channel,
    progress: &mut Progress,
    now: Time,
) -> Option<Notification> {
    let incidents = &state.team.incidents;
    // Those of a deleted environment have not ended, but are gone.
    progress.told.retain(|key, _| {
        let exists = |it| state.environments.contains_key(it);
        incidents.contains_key(key) || key.environment.as_ref().is_none_or(exists)
    });
    let is_over = |key: &Key, _: &mut u64| {
        incidents.get(key).is_none_or(|it| {
            it.ended
                .is_some_and(|at| !it.recurs || now.since(at) >= QUIET_AFTER)
        })
    };
    if let Some((key, sequence)) = progress.told.extract_if(.., is_over).next() {
        return Some(Notification {
            id: format!("{sequence}-resolved"),
            resolved: true,
            at: incidents.get(&key).and_then(|it| it.ended).unwrap_or(now),
            title: format!("Resolved: {}", key.title()),
            ..describe(&key)
        });
    }
    let mut untold = incidents
        .iter()
        .filter(|(key, it)| {
            it.ended.is_none() && !progress.told.contains_key(*key) && receives(channel, key)
        })
        .filter(|(key, _)| state.muted_until(key, now).is_none())
        .peekable();
    untold.peek().filter(|_| progress.told.len() < MAX_OPEN)?;
    let causes = causes(state, channel, now);
    let (key, incident) =
        untold.find(|(key, it)| !causes.iter().any(|cause| cause.hides(key, it, now)))?;
    progress.told.insert(key.clone(), incident.sequence);
    let mut notification = Notification {
        id: incident.sequence.to_string(),
        at: incident.since,
        ..describe(key)
    };
    if incident.recurs {
        notification.title += " (again)";
    }
    if let Some(cause) = causes
        .iter()
        .find(|it| it.key == key && !it.data.is_empty())
    {
        let names = Vec::from_iter(cause.data.iter().take(MAX_NAMES).map(ToString::to_string));
        let more = if cause.data.len() > MAX_NAMES {
            " and more"
        } else {
            ""
        };
        notification.body += &format!(
            "\nIt has data of {}{more}. What it has stopped: fleet problems",
            names.join(", ")
        );
    }
    Some(notification)
}

fn receives(channel: &Channel, key: &Key) -> bool {
    channel.scope.includes(&key.scope())
        && key
            .kind()
            .topics()
            .iter()
            .any(|it| channel.topics.contains(it))
}

fn describe(key: &Key) -> Notification {
    Notification {
        event_type: key.kind().event_type().to_owned(),
        scope: key.scope(),
        subject: key.subject.clone(),
        title: key.title(),
        body: format!("Details: {}\nManual: {}", key.remedy(), key.guide()),
        problem: Some(key.clone()),
        ..Notification::default()
    }
}

/// Returns the place of a kind in the chain of causes. All others are only effects.
fn rank(kind: ProblemKind) -> Option<u8> {
    match kind {
        ProblemKind::AgentLost => Some(0),
        ProblemKind::ResourceLost | ProblemKind::VolumeLost => Some(1),
        ProblemKind::ResourceDown | ProblemKind::LoginRefused => Some(2),
        ProblemKind::Down => Some(3),
        _ => None,
    }
}

struct Cause<'a> {
    key: &'a Key,
    incident: &'a Incident,
    rank: u8,
    /// For a lost node: the environments whose data is on it.
    data: BTreeSet<&'a EnvironmentKey>,
}

fn causes<'a>(state: &'a State, channel: &Channel, now: Time) -> Vec<Cause<'a>> {
    let is_recent = |it: &Incident| {
        it.ended
            .is_none_or(|at| now.since(at) < Millis(RECOVERY.0 + QUIET_AFTER.0))
    };
    let received = state
        .team
        .incidents
        .iter()
        .filter(|(key, it)| is_recent(it) && receives(channel, key));
    Vec::from_iter(received.filter_map(|(key, incident)| {
        let rank = rank(key.kind())?;
        let volumes = state.volumes.values().take_while(|_| rank == 0);
        let on_node = volumes.filter(|it| {
            it.node_name == key.subject && !matches!(it.kind, Kind::Standby | Kind::Temporary)
        });
        let data = on_node.map(|it| &it.environment).collect();
        Some(Cause {
            key,
            incident,
            rank,
            data,
        })
    }))
}

impl Cause<'_> {
    fn hides(&self, key: &Key, effect: &Incident, now: Time) -> bool {
        let is_near = self.incident.since.0.abs_diff(effect.since.0) <= RELATED_WITHIN.0;
        let is_related = match (&self.key.environment, &key.environment) {
            (None, None) => {
                self.key.subject == key.subject || key.kind() == ProblemKind::Unprotected
            }
            (None, Some(environment)) => is_near || self.data.contains(environment),
            (own, other) => own == other && (is_near || self.key.subject == key.subject),
        };
        if !is_related || rank(key.kind()).is_some_and(|it| it <= self.rank) {
            return false;
        }
        // The failures during an outage make a service unstable for some time after it.
        let lingers = if key.kind() == ProblemKind::Unstable {
            QUIET_AFTER
        } else {
            Millis(0)
        };
        self.incident
            .ended
            .is_none_or(|at| effect.since <= at && now < at.plus(RECOVERY).plus(lingers))
    }
}
