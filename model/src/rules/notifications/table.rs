//! The events that cause notifications. The problem with the same
//! [type](crate::team::problem::ProblemKind::event_type) is sent instead of an event.

use self::Effect::{Ends, Informs, Opens};
use crate::team::channel::Topic::{
    self, Deploys, Development, Operations, ResourceManagement, UserManagement,
};

pub(super) struct Row {
    event_type: &'static str,
    pub(super) topic: Topic,
    pub(super) effect: Effect,
    pub(super) title: &'static str,
}

/// Events with the same key belong to one problem.
#[derive(Clone, Copy)]
pub(super) enum Effect {
    Opens(&'static str),
    Ends(&'static str),
    Informs,
}

const BUILD: &str = "build {scope}";
const DEPLOY: &str = "deploy {scope}";
const FETCH: &str = "fetch {scope}";
const TIMER: &str = "timer {scope} {subject}";
const NODE: &str = "node {subject}";
const BACKUP: &str = "backup";
const UPLOAD: &str = "upload";
const DRILL: &str = "drill";
const SNAPSHOT: &str = "snapshot {scope}";
const RESOURCE: &str = "resource {scope} {subject}";
const STANDBY: &str = "standby {scope} {subject}";
const ARCHIVE: &str = "archive {scope} {subject}";
const CERTIFICATE: &str = "certificate {subject}";

const fn row(event_type: &'static str, topic: Topic, effect: Effect, title: &'static str) -> Row {
    Row {
        event_type,
        topic,
        effect,
        title,
    }
}

#[rustfmt::skip]
const ROWS: &[Row] = &[
    row("build.failed", Development, Opens(BUILD), "Build {subject} of {scope} failed"),
    row("build.available", Development, Ends(BUILD), "Build {subject} of {scope} succeeded"),
    row("deploy.failed", Development, Opens(DEPLOY), "Deploy of {subject} to {scope} failed"),
    row("deploy.rolled_back", Development, Opens(DEPLOY), "Deploy of {subject} to {scope} was rolled back"),
    row("activation.failed", Development, Opens(DEPLOY), "Activation of {subject} in {scope} failed"),
    row("release.load_failed", Development, Opens(DEPLOY), "Release {subject} failed to start in {scope}"),
    row("release.not_started", Development, Opens(DEPLOY), "Release {subject} was not deployed to {scope}"),
    row("deploy.succeeded", Development, Ends(DEPLOY), "Deployed {subject} to {scope}"),
    row("activation.succeeded", Development, Ends(DEPLOY), "Activated {subject} in {scope}"),
    row("tracking.fetch_failed", Development, Opens(FETCH), "Fetching the branch of {scope} failed"),
    row("tracking.fetched", Development, Ends(FETCH), "Fetched the branch of {scope}"),
    row("timer.failed", Development, Opens(TIMER), "Timer {subject} of {scope} did not start"),
    row("job.failed", Development, Opens(TIMER), "Timer {subject} of {scope} failed"),
    row("environment.clone_failed", Development, Informs, "Creating the clone {scope} failed"),

    row("node.lost", Operations, Opens(NODE), "Node {subject} is lost"),
    row("node.unreachable", Operations, Opens(NODE), "Node {subject} is unreachable"),
    row("node.ready", Operations, Ends(NODE), "Node {subject} is back"),
    row("node.reachable", Operations, Ends(NODE), "Node {subject} is back"),
    row("node.removed", Operations, Ends(NODE), "Node {subject} was removed"),
    row("backup.failed", Operations, Opens(BACKUP), "A scheduled backup failed"),
    row("backup.taken", Operations, Ends(BACKUP), "A scheduled backup was taken"),
    row("backup.upload_failed", Operations, Opens(UPLOAD), "An off-site backup failed"),
    row("backup.incomplete", Operations, Opens(UPLOAD), "An off-site backup is incomplete"),
    row("backup.uploaded", Operations, Ends(UPLOAD), "An off-site backup was uploaded"),
    row("backup.drill_failed", Operations, Opens(DRILL), "A restore drill failed"),
    row("backup.drill_passed", Operations, Ends(DRILL), "A restore drill passed"),
    row("snapshot.failed", Operations, Opens(SNAPSHOT), "Snapshot {subject} of {scope} failed"),
    row("snapshot.verified", Operations, Ends(SNAPSHOT), "Snapshot {subject} of {scope} is verified"),
    row("restore.failed", Operations, Informs, "A restore in {scope} failed"),
    row("resource.failed", Operations, Opens(RESOURCE), "{subject} of {scope} failed"),
    row("resource.lost", Operations, Opens(RESOURCE), "{subject} of {scope} is lost with its node"),
    row("resource.ready", Operations, Ends(RESOURCE), "{subject} of {scope} is ready"),
    row("resource.failed_over", Operations, Informs, "{subject} of {scope} has failed over to its standby"),
    row("volume.failed_over", Operations, Informs, "{subject} of {scope} has failed over to its mirror, without its last writes"),
    row("resource.switched_over", Operations, Informs, "{subject} of {scope} has switched over to its standby"),
    row("resource.unprotected", Operations, Opens(STANDBY), "{subject} of {scope} runs without a standby"),
    row("resource.in_sync", Operations, Ends(STANDBY), "{subject} of {scope} has a standby again"),
    row("resource.archive_failed", Operations, Opens(ARCHIVE), "{subject} of {scope} cannot be archived"),
    row("resource.archiving", Operations, Ends(ARCHIVE), "{subject} of {scope} is archived again"),
    row("resource.archive_gap", Operations, Informs, "{subject} of {scope} has a gap in its archive"),
    row("certificate.expiring", Operations, Opens(CERTIFICATE), "Certificate {subject} expires soon or has expired"),
    row("certificate.order_failed", Operations, Opens(CERTIFICATE), "Certificate {subject} was not issued"),
    row("certificate.issued", Operations, Ends(CERTIFICATE), "Certificate {subject} was issued"),
    row("certificate.added", Operations, Ends(CERTIFICATE), "Certificate {subject} was replaced"),
    row("certificate.removed", Operations, Ends(CERTIFICATE), "Certificate {subject} was removed"),
    row("token.expiring", Operations, Informs, "Token {subject} expires within 7 days"),
    row("audit.truncated", Operations, Opens("audit"), "The audit log is full, and its oldest records were deleted"),

    row("deploy.succeeded", Deploys, Informs, "Deployed {subject} to {scope}"),
    row("activation.succeeded", Deploys, Informs, "Activated {subject} in {scope}"),

    row("environment.created", ResourceManagement, Informs, "Environment {scope} was created"),
    row("environment.destroyed", ResourceManagement, Informs, "Environment {scope} was destroyed"),
    row("app.created", ResourceManagement, Informs, "App {scope} was created"),
    row("app.deleted", ResourceManagement, Informs, "App {scope} was deleted"),
    row("release.loaded", ResourceManagement, Informs, "Release {subject} was loaded in {scope}"),
    row("release.unloaded", ResourceManagement, Informs, "Release {subject} was unloaded from {scope}"),

    row("key.added", UserManagement, Informs, "SSH key {subject} was added"),
    row("key.removed", UserManagement, Informs, "SSH key {subject} was removed"),
    row("user.added", UserManagement, Informs, "User {subject} was added"),
    row("user.removed", UserManagement, Informs, "User {subject} was removed"),
    row("user.access_changed", UserManagement, Informs, "The access of {subject} has changed"),
    row("operator.used", UserManagement, Informs, "The operator token was used"),
    row("operator.rotated", UserManagement, Informs, "The operator token was replaced"),
    row("cluster.key_rotated", UserManagement, Informs, "The cluster key was replaced"),
];

pub(super) fn rows(event_type: &str) -> impl Iterator<Item = &'static Row> {
    ROWS.iter().filter(move |row| row.event_type == event_type)
}

#[cfg(test)]
mod tests {
    use crate::cluster::event::TYPES;

    #[test]
    fn every_row_names_a_type_of_event() {
        for row in super::ROWS {
            assert!(
                TYPES.iter().any(|(name, ..)| *name == row.event_type),
                "{}",
                row.event_type
            );
        }
    }
}
