//! Compares the output for resources, volumes and their snapshots with stored text
//! (`assert_snapshot!`).

use fleet_proto::v1::*;
use insta::assert_snapshot;

use super::{at, prod};
use crate::output::to_json;
use crate::view::{DescriptionView, SnapshotList, restore_plan};

fn part(name: &str, kind: SnapshotType) -> SnapshotPart {
    SnapshotPart {
        snapshot: "prod-20150608-1300".to_owned(),
        r#type: kind.into(),
        name: name.to_owned(),
        size_bytes: 3 << 30,
        taken: at("2015-06-08 13:00:02Z"),
    }
}

fn resource(name: &str, kind: &str, snapshots: Option<SnapshotSummary>) -> Resource {
    Resource {
        name: name.to_owned(),
        r#type: kind.to_owned(),
        status: ResourceStatus::Running.into(),
        node: "b".to_owned(),
        copies: snapshots.is_some().into(),
        snapshots,
        ..Default::default()
    }
}

fn with_data() -> EnvironmentDescription {
    let summary = |last_verified| SnapshotSummary {
        last: Some(part("main", SnapshotType::Database)),
        last_verified,
        ..Default::default()
    };
    let volume = Volume {
        name: "uploads".to_owned(),
        node: "c".to_owned(),
        status: VolumeStatus::Available.into(),
        services: vec!["www".to_owned()],
        snapshots: Some(summary(false)),
        ..Default::default()
    };
    EnvironmentDescription {
        releases: Vec::new(),
        endpoints: Vec::new(),
        resources: vec![
            resource("main", "postgres", Some(summary(true))),
            resource("pages", "memcached", None),
            resource("queue", "redis", Some(SnapshotSummary::default())),
        ],
        volumes: vec![volume],
        snapshot_schedule: Some(SnapshotSchedule {
            enabled: true,
            time: "13:00".to_owned(),
            keep: 7,
        }),
        ..prod()
    }
}

/// Returns the output of `env describe` without the table of properties at its top.
fn sections(description: &EnvironmentDescription) -> String {
    let text = DescriptionView::from(description).text(false);
    text.split_once("\n\n").unwrap().1.to_owned()
}

#[test]
fn describe_shows_the_only_copy_and_the_last_snapshot() {
    assert_snapshot!(
        "describe_data",
        DescriptionView::from(&with_data()).text(false)
    );
}

#[test]
fn describe_shows_which_data_is_on_a_lost_node() {
    let mut description = with_data();
    for resource in description.resources.iter_mut().filter(|r| r.copies > 0) {
        (resource.status, resource.node_lost) = (ResourceStatus::Lost.into(), true);
        resource.reason = "has its only copy on node b, which is lost".to_owned();
        let summary = resource.snapshots.as_mut().unwrap();
        let note = match summary.last {
            Some(_) => {
                "writes after 2015-06-08 13:00:02+00:00 are not in its last snapshot, prod-20150608-1300"
            }
            None => "it has no snapshot, so all its data is missing",
        };
        summary.notes.push(note.to_owned());
        if summary.last.is_some() {
            summary.recovery_command = "snapshot restore --lost".to_owned();
        }
    }
    assert_snapshot!("describe_lost", sections(&description));
    description.resources.remove(0);
    assert!(!sections(&description).contains("fleet snapshot restore"));
}

#[test]
fn describe_shows_the_writes_that_a_restore_lost() {
    let mut description = with_data();
    let summary = description.resources[0].snapshots.as_mut().unwrap();
    let note = "restored from snapshot prod-20150608-1300; writes from 2015-06-08 13:00:02+00:00 to 2015-06-09 02:40:00+00:00 are missing";
    summary.notes.push(note.to_owned());
    description.volumes.clear();
    description.snapshot_failure = "snapshot prod-20150609-1300 failed: disk is full".to_owned();
    assert_snapshot!("describe_restored", sections(&description));
}

#[test]
fn describe_shows_why_a_clone_failed() {
    let description = EnvironmentDescription {
        failure: "script 10 failed:\nERROR: \x1b[31mno table".to_owned(),
        releases: Vec::new(),
        endpoints: Vec::new(),
        ..prod()
    };
    assert_snapshot!("describe_failed_clone", sections(&description));
}

#[test]
fn snapshot_list_and_restore_plan_match_the_stored_text() {
    let parts = vec![
        part("main", SnapshotType::Database),
        part("uploads", SnapshotType::Volume),
    ];
    let daily = Snapshot {
        name: "prod-20150608-1300".to_owned(),
        app: "ancora".to_owned(),
        environment: "prod".to_owned(),
        trigger: SnapshotTrigger::Automated.into(),
        status: SnapshotStatus::Available.into(),
        verification: SnapshotVerification::Passed.into(),
        size_bytes: 6 << 30,
        copies: 2,
        created: at("2015-06-08 13:00:00Z"),
        parts: parts.clone(),
        ..Default::default()
    };
    let failed = Snapshot {
        name: "before-upgrade".to_owned(),
        trigger: SnapshotTrigger::Manual.into(),
        status: SnapshotStatus::Failed.into(),
        verification: 0,
        reason: "disk is full".to_owned(),
        size_bytes: 0,
        copies: 0,
        ..daily.clone()
    };
    let list = SnapshotList::new(&[failed, daily.clone()]);
    assert_snapshot!("snapshot_list", list.text(false));
    assert_snapshot!("snapshot_list_wide", list.text(true));
    assert_snapshot!("snapshot_list_json", to_json(&SnapshotList::new(&[daily])));
    assert_snapshot!("restore_plan", restore_plan("prod", &parts));
}
