//! Generates the commands for snapshots and restores of databases and volumes.

use fleet_model::{
    Command,
    command::{ScheduleChange, SnapshotCommand, TransferStep},
    data::snapshot::{Filter, SourceKind, TransferId, Trigger},
    ids::{RestoreId, SnapshotId, SnapshotName},
    rules::restores::Selection,
};
use proptest::{collection::vec, option, prelude::*, sample::select};

use super::{app_name, digest, key, node, text};

fn name() -> impl Strategy<Value = SnapshotName> {
    "[a-c]".prop_map(|name| SnapshotName::parse(&name).unwrap())
}

fn kind() -> impl Strategy<Value = Option<SourceKind>> {
    option::of(select(vec![SourceKind::Resource, SourceKind::Volume]))
}

fn filter() -> impl Strategy<Value = Filter> {
    (kind(), vec(text(), 0..2)).prop_map(|(kind, names)| Filter { kind, names })
}

fn transfer() -> BoxedStrategy<SnapshotCommand> {
    let work = prop_oneof![
        (0..3_u64).prop_map(|id| TransferId::Snapshot(SnapshotId(id))),
        (0..3_u64).prop_map(|id| TransferId::Restore(RestoreId(id))),
    ];
    let step = prop_oneof![
        Just(TransferStep::Begin),
        Just(TransferStep::Loaded),
        any::<u64>().prop_map(|at| TransferStep::Replayed(fleet_model::Time(at))),
        Just(TransferStep::Queued),
        Just(TransferStep::Dequeued),
        ((0..3_u8).prop_map(digest), any::<u64>(), node())
            .prop_map(|(digest, size, node)| TransferStep::Stored { digest, size, node }),
        text().prop_map(|reason| TransferStep::Interrupted { reason }),
        text().prop_map(|reason| TransferStep::Failed { reason }),
    ];
    (work, any::<u64>(), step)
        .prop_map(
            |(work, expected_revision, step)| SnapshotCommand::Transfer {
                work,
                expected_revision,
                step,
            },
        )
        .boxed()
}

pub(super) fn command() -> BoxedStrategy<Command> {
    let number = || option::of(0..2_000_u32);
    let change = (any::<Option<bool>>(), number(), number()).prop_map(|(enabled, minute, keep)| {
        ScheduleChange {
            enabled,
            minute,
            keep,
        }
    });
    let selection =
        (option::of(name()), filter(), any::<bool>()).prop_map(|(snapshot, filter, lost)| {
            Selection {
                at: None,
                snapshot,
                filter,
                lost,
            }
        });
    prop_oneof![
        (key(), option::of(name()), filter()).prop_map(|(environment, name, filter)| {
            SnapshotCommand::Create {
                environment,
                name,
                filter,
            }
        }),
        (app_name(), name(), kind()).prop_map(|(app, name, kind)| SnapshotCommand::Destroy {
            app,
            name,
            kind
        }),
        (key(), change).prop_map(|(key, change)| SnapshotCommand::SetSchedule(key, change)),
        (key(), selection).prop_map(|(key, selection)| SnapshotCommand::Restore(key, selection)),
        key().prop_map(SnapshotCommand::DestroyEnvironment),
        app_name().prop_map(SnapshotCommand::DeleteApp),
        key().prop_map(|key| SnapshotCommand::BeginDue(key, Trigger::Final)),
        (0..3_u64).prop_map(|id| SnapshotCommand::Publish(SnapshotId(id))),
        transfer(),
    ]
    .prop_map(Command::from)
    .boxed()
}
