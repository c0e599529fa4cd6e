//! Converts snapshots of databases and volumes to API messages.

use fleet_model::{
    State,
    data::{
        restore::{Input, Item},
        snapshot::{
            Part, Schedule, Snapshot, SourceKind, SourceName, Status, Trigger, Verification,
        },
        volume::{Kind, Volume},
    },
    rules::newest,
};
use fleet_proto::v1::{self, SnapshotStatus, SnapshotTrigger, SnapshotType, SnapshotVerification};

use crate::api::{instant, or_empty, time_text};

pub(super) fn snapshot(snapshot: &Snapshot) -> v1::Snapshot {
    use SnapshotVerification as Verified;
    let (status, verification, reason) = match &snapshot.status {
        Status::Creating(_) => (SnapshotStatus::Creating, Verified::Unspecified, ""),
        Status::Failed { reason } => (SnapshotStatus::Failed, Verified::Unspecified, &**reason),
        Status::Available(_) if !snapshot.is_usable() => (
            SnapshotStatus::Failed,
            Verified::Unspecified,
            "no copy is left",
        ),
        Status::Available(verification) => match verification {
            Verification::Pending => (SnapshotStatus::Available, Verified::Pending, ""),
            Verification::Passed => (SnapshotStatus::Available, Verified::Passed, ""),
            Verification::Skipped => (SnapshotStatus::Available, Verified::Skipped, ""),
            Verification::Failed { reason } => {
                (SnapshotStatus::Available, Verified::Failed, &**reason)
            }
        },
    };
    let trigger = match snapshot.trigger {
        Trigger::Automated | Trigger::Initial => SnapshotTrigger::Automated,
        Trigger::Manual => SnapshotTrigger::Manual,
        Trigger::Final => SnapshotTrigger::Final,
    };
    v1::Snapshot {
        name: snapshot.name.to_string(),
        app: snapshot.environment.app.to_string(),
        environment: snapshot.environment.name.to_string(),
        trigger: trigger.into(),
        status: status.into(),
        verification: verification.into(),
        reason: reason.to_owned(),
        size_bytes: snapshot.blobs().map(|blob| blob.size).sum(),
        copies: snapshot.copies() as u32,
        created: Some(instant(snapshot.created)),
        expires: snapshot.expires().map(instant),
        parts: snapshot.parts.iter().map(|p| part(snapshot, p)).collect(),
    }
}

fn part(snapshot: &Snapshot, part: &Part) -> v1::SnapshotPart {
    let SourceName { kind, name } = &part.source.name;
    v1::SnapshotPart {
        snapshot: snapshot.name.to_string(),
        r#type: crate::store::coverage::kind_to_api(*kind).into(),
        name: name.clone(),
        size_bytes: part.data.as_ref().map_or(0, |data| data.blob.size),
        taken: part.data.as_ref().map(|data| instant(data.taken)),
    }
}

/// Returns the snapshot parts that a restore loads, except those that no longer exist.
pub(super) fn items(state: &State, items: &[Item]) -> Vec<v1::SnapshotPart> {
    let convert = |item: &Item| {
        if let Input::Archive(replay) = &item.input {
            return Some(v1::SnapshotPart {
                r#type: SnapshotType::Database.into(),
                name: item.source.name.clone(),
                taken: Some(instant(replay.time)),
                ..Default::default()
            });
        }
        let snapshot = state.snapshots.get(&item.snapshot()?)?;
        Some(part(snapshot, snapshot.part(&item.source)?))
    };
    items.iter().filter_map(convert).collect()
}

/// Returns the last usable snapshot and the last restore of a volume, or of the resource that owns
/// the volume.
pub(in crate::api) fn summary(state: &State, volume: &Volume) -> Option<v1::SnapshotSummary> {
    let kind = match volume.kind {
        Kind::Resource => SourceKind::Resource,
        Kind::Local | Kind::Shared => SourceKind::Volume,
        Kind::PerNode | Kind::Temporary | Kind::Standby => return None,
    };
    let (key, name) = (&volume.environment, volume.name.clone());
    let source = SourceName { kind, name };
    let last = state.last_good_snapshot(key, &source);
    let history = state.snapshot_histories.get(key);
    let restored = history.and_then(|history| history.restored.get(&source));
    let restored = restored.filter(|restored| restored.volume == volume.id);
    let kept = restored.and_then(|restored| state.kept_volumes.get(&restored.replaced?));
    let expected_back = volume.node.and_then(|node| state.expected_back(node));
    let newest = state
        .volume_outage(volume)
        .and_then(|_| newest::of(state, key, &source));
    let mut summary = v1::SnapshotSummary {
        recovery_command: or_empty(newest.as_ref().map(|it| it.command(&source))),
        notes: Vec::new(),
        kept_id: kept.map_or(0, |kept| kept.volume.id.0),
        missing_is_open: kept.is_some_and(|kept| kept.was_away && kept.released.is_none()),
        node_expected_until: expected_back.map(instant),
        last: last.and_then(|last| Some(part(last, last.part(&source)?))),
        last_verified: last.is_some_and(Snapshot::is_verified),
        restored_from: or_empty(restored.and_then(|restored| restored.snapshot.as_ref())),
        missing_from: restored.map(|restored| instant(restored.taken)),
        missing_until: restored.map(|restored| instant(restored.at)),
    };
    if state.volume_outage(volume).is_some() {
        summary.notes.push(match newest {
            _ if expected_back > Some(fleet_model::Time(fleet_local::clock::unix_ms())) => {
                "the node may be rebooting; the data is used again when it returns".to_owned()
            }
            Some(newest) => format!("the newest data that is left is {newest}"),
            None => "it has no snapshot, so all its data is missing".to_owned(),
        });
    }
    if let Some(restored) = restored {
        let origin = restored.snapshot.as_ref();
        let origin = origin.map_or("its archive".to_owned(), |name| format!("snapshot {name}"));
        summary.notes.push(format!(
            "restored from {origin}; {}",
            missing_writes(&summary)
        ));
    }
    Some(summary)
}

fn missing_writes(summary: &v1::SnapshotSummary) -> String {
    let (from, until) = (text(summary.missing_from), text(summary.missing_until));
    let kept = or_empty(
        (summary.kept_id > 0).then(|| format!(", and kept with the id {}", summary.kept_id)),
    );
    if summary.missing_is_open {
        format!("writes after {from} are missing{kept}; its old node may still accept more")
    } else if summary.missing_from == summary.missing_until {
        "no writes are missing".to_owned()
    } else {
        format!("writes from {from} to {until} are missing{kept}")
    }
}

fn text(at: Option<v1::Instant>) -> String {
    or_empty(at.map(|at| time_text(fleet_model::Time(at.unix_ms))))
}

pub(in crate::api) fn schedule(schedule: Schedule) -> v1::SnapshotSchedule {
    v1::SnapshotSchedule {
        enabled: schedule.enabled,
        time: schedule.time_of_day(),
        keep: schedule.keep,
    }
}
