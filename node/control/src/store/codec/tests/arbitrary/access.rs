//! Generates commands for whitelists, SSH keys and the request limits of environments.

use std::sync::Arc;

use fleet_model::{
    Command,
    cluster::ssh::SshKey,
    command::{AccessChange, EnvironmentOptions, KeyChange, LimitChange},
    network::Network,
    traffic::access::Rate,
};
use proptest::{option, prelude::*, sample::select};

use super::{app_name, key, text};

pub(super) fn command() -> impl Strategy<Value = Command> {
    let change = prop_oneof![
        3 => name().prop_map(|name| AccessChange::Create { name }),
        1 => name().prop_map(|name| AccessChange::Destroy { name }),
        4 => (name(), network()).prop_map(|(name, network)| AccessChange::Allow { name, network }),
        1 => (name(), network()).prop_map(|(name, network)| AccessChange::Revoke { name, network }),
        2 => (key(), name())
            .prop_map(|(environment, name)| AccessChange::Choose { environment, name }),
        2 => (key(), limit(), limit(), any::<Option<u64>>()).prop_map(
            |(environment, all, address, body)| AccessChange::Limit {
                environment,
                all,
                per_address: address,
                max_body_bytes: body,
            }
        ),
    ];
    prop_oneof![
        3 => change.prop_map(|change| Command::Access(Box::new(change))),
        1 => ssh_key().prop_map(|key| Command::Key(KeyChange::Add(key))),
        1 => "[ab]".prop_map(|name| Command::Key(KeyChange::Remove { name })),
    ]
}

fn ssh_key() -> impl Strategy<Value = SshKey> {
    let environments = option::of(proptest::collection::btree_set(key(), 0..2));
    ("[ab]", text(), text(), any::<[bool; 2]>(), environments).prop_map(
        |(name, public_key, fingerprint, [shell, push], environments)| SshKey {
            name,
            public_key,
            fingerprint,
            shell,
            push,
            environments,
            ..SshKey::default()
        },
    )
}

/// Generates a command that creates an environment with a whitelist and a certificate.
pub(super) fn environment() -> impl Strategy<Value = Command> {
    (app_name(), text(), any::<bool>()).prop_map(|(app, name, protected)| {
        let options = EnvironmentOptions {
            protected,
            certificate: name.clone(),
            whitelist: name.clone(),
        };
        Command::CreateEnvironment { app, name, options }
    })
}

fn name() -> impl Strategy<Value = Arc<str>> {
    prop_oneof![
        4 => Just(Arc::from("office")),
        1 => Just(Arc::from("allow-all")),
        1 => text().prop_map(Arc::from),
    ]
}

const NETWORKS: [&str; 5] = [
    "10.0.0.0/8",
    "192.0.2.7",
    "2001:db8::/32",
    "::/0",
    "0.0.0.0/0",
];

fn network() -> impl Strategy<Value = Network> {
    select(&NETWORKS[..]).prop_map(|text| text.parse().unwrap())
}

fn limit() -> impl Strategy<Value = LimitChange> {
    let rate = (0..3_u32, any::<u8>()).prop_map(|(per_second, burst)| Rate {
        per_second,
        burst: burst.into(),
    });
    (option::of(any::<u8>()), option::of(rate)).prop_map(|(in_flight, rate)| LimitChange {
        in_flight: in_flight.map(u32::from),
        rate,
    })
}
