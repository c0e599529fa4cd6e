//! The invariant that no command deletes the last copy of data at once.

use fleet_model::{
    Command, State,
    cluster::node::Lease,
    command::{
        KeptCommand, MirrorStep, ProtectionChange, ReplicationStep, ResourceCommand,
        SnapshotCommand,
    },
    data::{kept::Reason, volume::Kind},
    ids::VolumeId,
};

/// A volume that may have data of a user is deleted only from among the kept ones: at the end of
/// its period, by a purge, or for a full disk.
pub(super) fn volumes_are_kept(before: &State, after: &State, command: &Command, context: &str) {
    let discarded = after.discarded_volumes.iter();
    for (id, node) in discarded.filter(|(id, _)| !before.discarded_volumes.contains_key(*id)) {
        // The data of a preview is deleted with it.
        let environment = before.volumes.get(id).map(|it| &it.environment);
        let ends_preview = environment.is_some_and(|key| {
            before.preview(key).is_some()
                && after.environments.get(key).is_none_or(|it| it.destroying)
        });
        assert!(
            !has_served(before, *id) || ends_preview,
            "volume {id} is not kept {context}"
        );
        let Some(kept) = before.kept_volumes.get(id) else {
            continue;
        };
        let is_allowed = match command {
            Command::Kept(KeptCommand::Purge { ids }) => ids.contains(&id.0),
            Command::Kept(KeptCommand::FreeSpace { node: full, .. }) => full == node,
            Command::Kept(KeptCommand::RecordLayers { .. }) => {
                kept.layer.is_some() && after.kept_volumes_of(&kept.volume.environment).count() >= 2
            }
            Command::Kept(KeptCommand::Expire(_)) => {
                kept.until <= after.now && before.nodes[node].lease != Lease::Lost
            }
            Command::Resource(
                _,
                ResourceCommand::Replicate {
                    step: ReplicationStep::Confirm,
                    ..
                },
            ) => kept.reason == Reason::Standby,
            Command::Protection(change) => {
                kept.reason == Reason::Standby
                    && matches!(
                        **change,
                        ProtectionChange::Mirror {
                            step: MirrorStep::Copied,
                            ..
                        }
                    )
            }
            _ => false,
        };
        assert!(is_allowed, "kept volume {id} is deleted early {context}");
    }
    for snapshot in before.snapshots.values() {
        let is_destroyed = matches!(command, Command::Snapshot(it) if matches!(**it, SnapshotCommand::Destroy { .. }));
        let is_gone = !after.snapshots.contains_key(&snapshot.id);
        let must_stay = match snapshot.kept_until {
            Some(until) => after.now < until && !matches!(command, Command::Kept(_)),
            None => is_destroyed && snapshot.is_usable() && snapshot.is_verified(),
        };
        assert!(
            !(is_gone && must_stay),
            "{} is not kept {context}",
            snapshot.name
        );
    }
}

fn has_served(state: &State, id: VolumeId) -> bool {
    state
        .volumes
        .get(&id)
        .is_some_and(|volume| match volume.kind {
            Kind::Temporary => false,
            // It counts while it may be the only copy.
            Kind::Standby => state.resources.values().any(|it| {
                it.replication.standby.volume == Some(id)
                    && it.replication.standby.address.is_some()
                    && it.healthy_process().is_none()
            }),
            Kind::Resource => {
                let mut resources = state.visible_resources(&volume.environment);
                resources.any(|resource| resource.primary.volume == Some(id) && resource.has_served)
            }
            Kind::Local | Kind::Shared | Kind::PerNode => true,
        })
}
