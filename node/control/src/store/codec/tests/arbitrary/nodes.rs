//! Generates commands that change nodes or cluster-wide settings, or move frontends or ports.

use fleet_model::{
    Command, Time,
    cluster::{format::FormatLevel, node::Vote},
    command::{MoveBalancerPort, NodeChange},
    ids::NodeId,
    port::TransportPort,
    time::Millis,
};
use proptest::{collection::vec, option, prelude::*, sample::select};

use super::{frontend, text};

pub(super) fn change() -> impl Strategy<Value = NodeChange> {
    let vote = select(vec![Vote::Automatic, Vote::Always, Vote::Never]);
    prop_oneof![
        option::of(0..99_000_u64).prop_map(|deadline| NodeChange::Drain {
            deadline: deadline.map(Millis),
        }),
        Just(NodeChange::Undrain),
        vote.prop_map(NodeChange::Vote),
        (vec((text(), text()), 0..3), vec(text(), 0..3)).prop_map(|(set, unset)| {
            NodeChange::SetLabels {
                set: set.into_iter().collect(),
                unset: unset.into_iter().collect(),
            }
        }),
        text().prop_map(NodeChange::Address),
        Just(NodeChange::Leave),
        any::<bool>().prop_map(|force| NodeChange::Remove { force }),
        any::<bool>().prop_map(NodeChange::Unreachable),
        text().prop_map(|boot| NodeChange::Duplicate { boot }),
    ]
}

pub(super) fn cluster_command() -> impl Strategy<Value = Command> {
    prop_oneof![
        (frontend(), 0..40_u64).prop_map(|(frontend, expected_revision)| Command::Move {
            frontend,
            expected_revision
        }),
        (0..700_u32).prop_map(|per_minute| Command::SetRebalanceRate { per_minute }),
        (0..40_u64).prop_map(|last| Command::RaiseFormatLevel {
            level: FormatLevel::LATEST,
            confirmed: (0..last).map(NodeId).collect(),
        }),
        (super::key(), any::<u16>()).prop_map(|(environment, to)| {
            let from = TransportPort::udp(53);
            Command::MoveBalancerPort(MoveBalancerPort {
                environment,
                from,
                to,
            })
        }),
        (0..9_000_000_u64).prop_map(|to| Command::SetClock { to: Time(to) }),
    ]
}
