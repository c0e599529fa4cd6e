//! Commands for nodes, backups and the settings of the cluster.

use fleet_model::{
    Command,
    cluster::{
        backup::Schedule,
        node::Vote,
        offsite::{Bucket, Location},
        registry::Login,
    },
    command::{
        DrillCommand, MoveCommand, NewOperatorToken, NodeChange, OffsiteCommand, RegistryChange,
        Rotation, TrustChange,
    },
    data::moves::Space,
    time::Millis,
};

use crate::{
    common::change,
    simulation::{
        dice::Dice,
        nodes::{authority, trust},
    },
};

pub fn node(dice: &mut Dice<'_>) -> Option<Command> {
    let (node, force) = (dice.node()?, dice.may_harm && dice.flip());
    let mut nodes = dice.state.nodes.values();
    let drained = nodes.find(|it| it.draining).map(|it| (it.id, it.leaving));
    let requested = match (dice.roll(10), drained) {
        (0..3, Some((node, true))) => return Some(change(node, NodeChange::Remove { force })),
        (0..5, Some((node, _))) => return Some(change(node, NodeChange::Undrain)),
        (0..3, None) => NodeChange::Leave,
        (3..6, _) => NodeChange::Drain {
            deadline: force.then(|| dice.seconds(&[1, 30])),
        },
        (6, _) => NodeChange::Vote(dice.any([Vote::Automatic, Vote::Always, Vote::Never])?),
        (7, _) => NodeChange::SetLabels {
            set: [("zone".to_owned(), dice.word(&["z0", "z1", "z2"]))].into(),
            unset: [].into(),
        },
        _ => {
            let (node, space) = (drained.map_or(node, |it| it.0), Space::default());
            return Some(Command::MoveData(MoveCommand::Evacuate { node, space }));
        }
    };
    Some(change(node, requested))
}

pub fn backup(dice: &mut Dice<'_>) -> Option<Command> {
    let with_snapshots = dice.flip();
    let command = match dice.roll(9) {
        0 | 8 => {
            let schedule = Schedule {
                every: Millis::seconds(3_600),
                keep: 2,
                directory: None,
            };
            return Some(Command::SetBackupSchedule {
                schedule: with_snapshots.then_some(schedule),
            });
        }
        1 => OffsiteCommand::TurnOff,
        2 => OffsiteCommand::Request { with_snapshots },
        3 if dice.flip() => OffsiteCommand::Drill(DrillCommand::Begin),
        3 => OffsiteCommand::Drill(DrillCommand::Schedule {
            every: with_snapshots.then_some(Millis::seconds(24 * 3_600)),
        }),
        _ => OffsiteCommand::SetBucket {
            bucket: Bucket {
                location: Location {
                    url: dice.word(&["s3://a", "s3://b"]),
                    ..Location::default()
                },
                access_key_id: "id".to_owned(),
                sealed_secret_key: [7].into(),
                keep_days: 1 + dice.roll(3),
            },
            recovery_key: [0].into(),
            previous_recovery_key: dice.state.backups.sealed_recovery_key.clone(),
            with_snapshots,
        },
    };
    Some(command.into())
}

pub fn protection(dice: &mut Dice<'_>) -> Option<Command> {
    use fleet_model::{command::ProtectionChange, traffic::certificate::acme::dns};
    let provider = dns::Provider {
        api: dns::Api::Cloudflare { url: String::new() },
        sealed_secret: [5].into(),
        resolver: String::new(),
    };
    Some(Command::from(match dice.roll(6) {
        0 => ProtectionChange::SetDns {
            provider: dice.flip().then_some(provider),
        },
        roll => ProtectionChange::Set { on: roll > 1 },
    }))
}

pub fn setting(dice: &mut Dice<'_>) -> Option<Command> {
    let server = dice.word(&["a.example.org", "b.example.org"]);
    let token = NewOperatorToken {
        digest: dice.digest(),
        sealed: [3].into(),
    };
    Some(match dice.roll(8) {
        0 => Command::ResumeCluster,
        1 => Command::SetRebalanceRate {
            per_minute: dice.roll(3) * 6,
        },
        2 => Command::SetRegistry(RegistryChange {
            server,
            login: Some(Login {
                username: "ada".to_owned(),
                sealed_password: [4].into(),
            }),
            ..RegistryChange::default()
        }),
        3 => Command::RemoveRegistry { server },
        4 => trust(TrustChange::RevokeToken {
            id: dice.any(dice.state.trust.tokens.keys())?.clone(),
        }),
        5 => trust(TrustChange::Rotate {
            authority: authority(),
        }),
        6 => Rotation::OperatorToken(token, dice.seconds(&[0, 3_600])).into(),
        _ => Command::from(Rotation::ClusterKey {
            id: dice.state.index,
            stored_on: dice.state.nodes.keys().copied().collect(),
            replacements: (dice.roll(4) == 0).then(|| (token, authority())),
        }),
    })
}
