//! Generates the resources of manifests, and commands for resources.

use std::collections::BTreeMap;

use fleet_model::{
    Command,
    command::{ReplicationStep, ResourceCommand},
    data::resource::{Password, ResourceKey, ResourceName},
    manifest::ResourceSpec,
};
use proptest::{collection::btree_map, option, prelude::*};

use super::{key, node, text};

pub(super) fn name() -> impl Strategy<Value = ResourceName> {
    "[a-c]".prop_map(|name| ResourceName::parse(&name).unwrap())
}

pub(super) fn specs() -> BoxedStrategy<BTreeMap<ResourceName, ResourceSpec>> {
    let texts = (text(), text(), text(), text());
    let options = (option::of(text()), option::of(text()), option::of(text()));
    let spec = (texts, options, any::<(Option<u16>, bool)>()).prop_map(
        |((kind, storage, cpu, memory), (image, version, path), (port, packages))| ResourceSpec {
            kind,
            image,
            version,
            storage,
            cpu,
            memory,
            port,
            path,
            packages,
            ..ResourceSpec::default()
        },
    );
    let spec = (spec, btree_map(text(), text(), 0..2), any::<bool>()).prop_map(
        |(spec, settings, no_password)| ResourceSpec {
            allow: settings.keys().cloned().collect(),
            settings,
            no_password,
            ..spec
        },
    );
    btree_map(name(), spec, 0..2).boxed()
}

pub(super) fn command() -> BoxedStrategy<Command> {
    let command = prop_oneof![
        any::<[u8; 16]>().prop_map(|b| ResourceCommand::SetPassword(Password::from_random(b))),
        (node(), any::<u64>()).prop_map(|(node, expected_revision)| ResourceCommand::Place {
            node,
            expected_revision,
        }),
        any::<u64>().prop_map(|expected_revision| ResourceCommand::Evict { expected_revision }),
        Just(ResourceCommand::Restart),
        Just(ResourceCommand::Rotate),
        any::<bool>().prop_map(|force| ResourceCommand::SwitchOver { force }),
        (any::<u64>(), step()).prop_map(|(expected_revision, step)| ResourceCommand::Replicate {
            expected_revision,
            step
        }),
        any::<bool>().prop_map(|force| ResourceCommand::Destroy { force }),
    ];
    (key(), name(), command)
        .prop_map(|(environment, name, command)| {
            Command::Resource(ResourceKey { environment, name }, command)
        })
        .boxed()
}

fn step() -> impl Strategy<Value = ReplicationStep> {
    prop_oneof![
        node().prop_map(ReplicationStep::PlaceStandby),
        Just(ReplicationStep::Join),
        text().prop_map(|reason| ReplicationStep::Promote { reason }),
        option::of(text()).prop_map(|obstacle| ReplicationStep::Obstruct { obstacle }),
    ]
}
