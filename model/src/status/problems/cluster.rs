//! Finds the problems that belong to no environment.

use super::{Problem, ProblemKind as Kind, Scene};
use crate::{
    State, Time, route,
    rules::dashboard,
    status::{losses, offsite, protection, remaining_access, restored, supported},
    traffic::certificate::{Certificate, days_until},
};

pub(super) fn problems(
    Scene {
        state,
        observed,
        tracker,
        now,
    }: Scene<'_>,
) -> Vec<Problem> {
    let mut all = Vec::from_iter(observed.nodes.iter().map(|problem| {
        let node = problem.node.and_then(|id| state.nodes.get(&id));
        let problem = problem
            .clone()
            .about(node.map_or(&problem.subject, |it| &it.name));
        // A drained node has no work, and may be off for its maintenance.
        problem.noted_if(node.is_some_and(|it| {
            it.is_drained_by_user()
                && state
                    .volumes_on(it.id)
                    .all(|it| state.is_mirror_copy(it.id))
        }))
    }));
    all.extend(offsite::problem(state, now));
    all.extend(offsite::advice(state));
    let backups = &state.backups;
    let failure = backups.last.as_ref().and_then(|it| it.failure.as_ref());
    all.extend(
        failure
            .filter(|_| backups.schedule.is_some())
            .map(|reason| {
                Problem::of_cluster(
                    Kind::BackupFileFailed,
                    format!("the last scheduled backup failed: {reason}"),
                )
            }),
    );
    all.extend(restored::problems(state));
    all.extend(
        state
            .certificates
            .values()
            .filter_map(|it| expiry(state, it, now)),
    );
    all.extend(protection::problem(
        state,
        || observed.observations.space(),
        &tracker.losses,
    ));
    let failure = state
        .cluster
        .dns
        .as_ref()
        .and_then(|it| it.failure.as_ref());
    all.extend(failure.map(|reason| {
        let detail = format!("the address records in DNS are not up to date: {reason}");
        Problem::of_cluster(Kind::DnsFailed, detail)
    }));
    all.extend(of_channels(state));
    // A note, because fleet cannot know that a disk was erased, and the rotation ends every sign-in.
    let keys = remaining_access::of_removed_control_nodes(state);
    all.extend(keys.map(|it| Problem::of_cluster(Kind::KeysOnRemovedNode, it)));
    all.extend(supported::notes(state).map(|it| Problem::of_cluster(Kind::LargeCluster, it)));
    all
}

/// Returns the notes that take too long for every evaluation, because they simulate losses.
#[must_use]
pub fn slow_notes(state: &State) -> Vec<Problem> {
    let note = (!state.cluster.is_protected).then(|| losses::note(state));
    Vec::from_iter(
        note.flatten()
            .map(|it| Problem::of_cluster(Kind::SinglePoint, it)),
    )
}

fn expiry(state: &State, certificate: &Certificate, now: Time) -> Option<Problem> {
    let (name, end) = (
        &certificate.name,
        certificate.issued.as_ref()?.earliest_expiry(),
    );
    certificate.last_warning_days?;
    let is_used = || {
        !route::certificates::environments_of(state, certificate).is_empty()
            || dashboard::certificates(state).any(|it| it.name == *name)
    };
    let kind = match days_until(end, now) <= 1 && is_used() {
        true => Kind::CertificateExpired,
        false => Kind::CertificateExpiring,
    };
    let detail = format!("certificate {name} is valid only until {}", end.utc());
    Some(Problem::of_cluster(kind, detail).about(name))
}

fn of_channels(state: &State) -> Vec<Problem> {
    let team = &state.team;
    let mut all = Vec::from_iter(team.channels.iter().filter_map(|(id, it)| {
        let reason = it.failure.as_ref()?;
        let detail =
            format!("channel {id} receives no notifications: {reason}; see: fleet notifications");
        Some(Problem::of_cluster(Kind::NotificationFailed, detail).about(id))
    }));
    let failure = team.heartbeat.as_ref().and_then(|it| it.failure.as_ref());
    all.extend(failure.map(|reason| {
        Problem::of_cluster(
            Kind::HeartbeatFailed,
            format!("the outside monitor receives no heartbeat: {reason}"),
        )
    }));
    let advice = if team.channels.is_empty() {
        Some((
            Kind::NoChannel,
            "no alert is sent if an app is down; add a channel: fleet notifications add ADDRESS",
        ))
    } else {
        let detail = "no alert is sent if the whole cluster fails; use an outside monitor: fleet notifications heartbeat URL";
        team.heartbeat
            .is_none()
            .then_some((Kind::NoHeartbeat, detail))
    };
    let advice = advice.filter(|_| state.environments.values().any(|it| it.active.is_some()));
    all.extend(advice.map(|(kind, detail)| Problem::of_cluster(kind, detail)));
    all
}
