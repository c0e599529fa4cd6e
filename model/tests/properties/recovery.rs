//! Generates commands that schedule or record backups, restore a cluster from one, or recover it
//! from one surviving control node.

use fleet_model::{
    Command, Time,
    cluster::backup::Schedule,
    cluster::offsite::{Attempt, Bucket, Location, Upload},
    command::OffsiteCommand,
    command::{BackupResult, ClusterRecovery, ClusterRestore},
    ids::NodeId,
    ids::SnapshotId,
    time::Millis,
};
use proptest::{option, prelude::*};

use crate::common::{digest, registration};

pub fn command() -> impl Strategy<Value = Command> {
    let schedule = (50_000..70_000_u64, 0..3_u32, option::of("/?backups"));
    prop_oneof![
        offsite().prop_map(Command::from),
        (0..4_u64, 1..5_u64).prop_map(|(log_epoch, number)| Command::RestoreCluster(
            ClusterRestore {
                id: format!("c{log_epoch}"),
                log_epoch,
                taken: Time(5),
                first_node: registration(number, Some(1)),
                artefacts: [digest(number)].into(),
                from_bucket: number % 2 == 0,
                with_archives: false,
            }
        )),
        (0..4_u64, 1..6_u64).prop_map(|(log_epoch, node)| Command::RecoverCluster(
            ClusterRecovery {
                log_epoch,
                survivor: NodeId(node),
            }
        )),
        Just(Command::ResumeCluster),
        option::of(schedule).prop_map(|schedule| Command::SetBackupSchedule {
            schedule: schedule.map(|(every, keep, directory)| Schedule {
                every: Millis(every),
                keep,
                directory,
            }),
        }),
        (1..6_u64, 0..9_u64, any::<bool>()).prop_map(|(node, at, failed)| {
            let result = match failed {
                true => BackupResult::Failed {
                    reason: "no space left".to_owned(),
                },
                false => BackupResult::Taken {
                    index: at,
                    path: "/backups/x".to_owned(),
                    bytes: 9,
                    hash: "ab".to_owned(),
                },
            };
            Command::RecordBackup {
                node: NodeId(node),
                at: Time(at),
                result,
            }
        }),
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
        1 => any::<bool>().prop_map(|with_snapshots| OffsiteCommand::Request { with_snapshots }),
        2 => (attempt(), option::of("[a-z]{0,3}")).prop_map(|(attempt, gaps)| {
            OffsiteCommand::Uploaded(Upload { attempt, gaps, ..Upload::default() })
        }),
        1 => (attempt(), "[ab]").prop_map(|(attempt, reason)| {
            OffsiteCommand::Failed { attempt, reason, hint: String::new() }
        }),
    ]
}
