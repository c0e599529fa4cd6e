//! Generates the mounts of services, and the commands for volumes, configs and clones.

use fleet_model::{
    Command, Time,
    command::{EnvironmentOptions, KeptCommand, SqlScriptChange, VolumeCommand},
    data::kept::Released,
    data::sql_script::SqlScript,
    ids::VolumeId,
    manifest::{ServiceMount, Storage},
    rules::cloning::{NewClone, Origin},
};
use proptest::{
    collection::{btree_set, vec},
    option,
    prelude::*,
};

use super::{app_name, key, node, resources, text};

pub(super) fn mounts() -> BoxedStrategy<Vec<ServiceMount>> {
    let storage = prop_oneof![
        text().prop_map(Storage::Volume),
        text().prop_map(Storage::Shared),
        (text(), any::<(bool, Option<u64>)>()).prop_map(|(name, (memory, size_limit))| {
            Storage::Empty {
                name,
                memory,
                size_limit,
            }
        }),
        text().prop_map(Storage::Config),
        text().prop_map(Storage::Host),
    ];
    let mount =
        (storage, text(), any::<bool>()).prop_map(|(storage, path, read_only)| ServiceMount {
            storage,
            path,
            read_only,
        });
    vec(mount, 0..3).boxed()
}

pub(super) fn command() -> BoxedStrategy<Command> {
    let destroy = (key(), text())
        .prop_map(|(environment, name)| VolumeCommand::Destroy { environment, name });
    let deleted = (node(), vec((0..9_u64).prop_map(VolumeId), 0..3))
        .prop_map(|(node, volumes)| VolumeCommand::Deleted { node, volumes });
    let resize = (key(), text(), any::<u64>()).prop_map(|(environment, name, bytes)| {
        VolumeCommand::Resize {
            environment,
            name,
            bytes,
        }
    });
    let config = (key(), text(), option::of(text())).prop_map(|(environment, id, content)| {
        let content = content.map(Into::into);
        Command::SetConfig {
            environment,
            id,
            content,
        }
    });
    prop_oneof![
        prop_oneof![destroy, deleted, resize].prop_map(Command::Volume),
        kept().prop_map(Command::Kept),
        config,
        super::moves::command(),
        clone(),
        key().prop_map(Command::AdvanceClone),
        (app_name(), script()).prop_map(|(app, change)| Command::SqlScript(app, change)),
    ]
    .boxed()
}

fn kept() -> BoxedStrategy<KeptCommand> {
    let (ids, id) = (
        || btree_set(0..20_u64, 0..3),
        || (0..20_u64).prop_map(VolumeId),
    );
    let release = |(volume, expected_revision, time, used_bytes)| KeptCommand::Release {
        volume,
        expected_revision,
        released: Released {
            last_write: Time(time),
            used_bytes,
        },
    };
    let to = option::of(key().prop_map(|key| key.name));
    prop_oneof![
        (ids(), to).prop_map(|(ids, to)| KeptCommand::Restore { ids, to }),
        ids().prop_map(|ids| KeptCommand::Purge { ids }),
        node().prop_map(|node| KeptCommand::RecordLayers {
            node,
            running: Vec::new(),
            ended: Vec::new()
        }),
        id().prop_map(KeptCommand::Expire),
        (node(), ids()).prop_map(|(node, ids)| KeptCommand::FreeSpace { node, ids }),
        (id(), any::<u64>(), any::<u64>(), any::<u64>()).prop_map(release),
    ]
    .boxed()
}

fn clone() -> BoxedStrategy<Command> {
    let snapshots = (option::of(text()), option::of(text()));
    let origin = (option::of(key()), snapshots, any::<[bool; 3]>()).prop_map(
        |(key, (snapshot, volume_snapshot), [no_settings, no_snapshot, no_volumes])| Origin {
            at: None,
            environment: key.map(|key| key.name),
            no_settings,
            snapshot,
            no_snapshot,
            volume_snapshot,
            no_volumes,
        },
    );
    let scripts = option::of(vec(text(), 0..2));
    let clone = (app_name(), text(), origin, scripts, text()).prop_map(
        |(app, name, origin, scripts, base_url)| NewClone {
            app,
            name,
            origin,
            scripts,
            base_url,
        },
    );
    let options =
        (any::<bool>(), text(), text()).prop_map(|(protected, certificate, whitelist)| {
            EnvironmentOptions {
                protected,
                certificate,
                whitelist,
            }
        });
    (clone.prop_map(Box::new), options)
        .prop_map(|(clone, options)| Command::CloneEnvironment { clone, options })
        .boxed()
}

fn script() -> BoxedStrategy<SqlScriptChange> {
    let save =
        (text(), option::of(resources::name()), text()).prop_map(|(name, resource, text)| {
            let text = text.into();
            SqlScriptChange::Save(SqlScript {
                name,
                resource,
                text,
            })
        });
    prop_oneof![
        save,
        text().prop_map(|name| SqlScriptChange::Remove { name })
    ]
    .boxed()
}
