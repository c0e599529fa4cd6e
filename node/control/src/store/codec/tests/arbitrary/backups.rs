//! Generates commands for backups, restore and recovery.

use fleet_model::{
    Command, Time,
    cluster::backup::Schedule,
    cluster::offsite::{Attempt, Bucket, Location, Upload},
    command::{BackupResult, ClusterRecovery, ClusterRestore},
    command::{DrillCommand, OffsiteCommand},
    ids::SnapshotId,
    ids::VolumeId,
    time::Millis,
};
use proptest::{collection::btree_set, option, prelude::*};

use super::{digest, node, registration, text};

pub(super) fn command() -> impl Strategy<Value = Command> {
    let restored = (
        text(),
        0..3_u64,
        any::<u64>(),
        registration(),
        btree_set((0..3_u8).prop_map(digest), 0..3),
        any::<bool>(),
    );
    prop_oneof![
        offsite().prop_map(Command::from),
        restored.prop_map(
            |(id, log_epoch, taken, first_node, artefacts, from_bucket)| {
                Command::RestoreCluster(ClusterRestore {
                    id,
                    log_epoch,
                    taken: Time(taken),
                    first_node,
                    artefacts,
                    from_bucket,
                    with_archives: from_bucket && log_epoch == 2,
                })
            }
        ),
        (0..3_u64, node()).prop_map(|(log_epoch, survivor)| {
            Command::RecoverCluster(ClusterRecovery {
                log_epoch,
                survivor,
            })
        }),
        Just(Command::ResumeCluster),
        Just(Command::MakePrivate),
        (0..3_u64).prop_map(|id| Command::AdvancePendingData(VolumeId(id))),
        option::of(schedule()).prop_map(|schedule| Command::SetBackupSchedule { schedule }),
        (node(), 0..9_u64, result()).prop_map(|(node, at, result)| Command::RecordBackup {
            node,
            at: Time(at),
            result,
        }),
    ]
}

fn schedule() -> impl Strategy<Value = Schedule> {
    (60_000..90_000_u64, 1..4_u32, option::of("/[a-z]{0,8}")).prop_map(
        |(every, keep, directory)| Schedule {
            every: Millis(every),
            keep,
            directory,
        },
    )
}

fn result() -> impl Strategy<Value = BackupResult> {
    prop_oneof![
        (any::<u64>(), text(), any::<u64>(), text()).prop_map(|(index, path, bytes, hash)| {
            BackupResult::Taken {
                index,
                path,
                bytes,
                hash,
            }
        }),
        text().prop_map(|reason| BackupResult::Failed { reason }),
    ]
}

fn offsite() -> impl Strategy<Value = OffsiteCommand> {
    let attempt = || {
        (0..200_u64, 0..200_u64, option::of(0..9_u64)).prop_map(|(index, request, id)| Attempt {
            at: Time(index),
            index,
            request,
            newest_snapshot: id.map(SnapshotId),
            unfinished: Vec::from_iter(id.map(SnapshotId)),
        })
    };
    let settings = ("s3://[ab]", 0..3_u32, option::of(0..2_u8), any::<bool>());
    prop_oneof![
        3 => settings.prop_map(|(url, keep_days, previous, with_snapshots)| OffsiteCommand::SetBucket {
            bucket: Bucket {
                location: Location { url, ..Location::default() },
                access_key_id: "id".to_owned(),
                sealed_secret_key: [7].into(),
                keep_days,
            },
            recovery_key: [0].into(),
            previous_recovery_key: previous.map(|byte| [byte].into()),
            with_snapshots,
        }),
        1 => Just(OffsiteCommand::TurnOff),
        1 => option::of(0..9_000_000_u64).prop_map(|every| {
            OffsiteCommand::Drill(DrillCommand::Schedule { every: every.map(Millis) })
        }),
        1 => any::<bool>().prop_map(|with_snapshots| OffsiteCommand::Request { with_snapshots }),
        2 => (attempt(), option::of("[a-z]{0,3}")).prop_map(|(attempt, gaps)| {
            OffsiteCommand::Uploaded(Upload { attempt, gaps, ..Upload::default() })
        }),
        1 => (attempt(), "[ab]").prop_map(|(attempt, reason)| {
            OffsiteCommand::Failed { attempt, reason, hint: String::new() }
        }),
    ]
}
