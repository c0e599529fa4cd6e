//! Compares the encoding with prost's, and checks what decoding rejects.

use std::{collections::BTreeMap, sync::Arc};

use fleet_wire::{Wire, with};
use imbl::{OrdMap, OrdSet};
use proptest::{collection::btree_map, collection::btree_set, prelude::*};
use prost::Message as _;

#[derive(Clone, Debug, PartialEq, Wire)]
struct Sample {
    #[wire(300)]
    id: Id,
    #[wire(flatten)]
    action: Action,
    #[wire(1)]
    name: Arc<str>,
    #[wire(5)]
    nodes: OrdSet<Id>,
    #[wire(6)]
    exits: OrdMap<String, Exit>,
    #[wire(7)]
    exit: Exit,
    #[wire(8)]
    role: Role,
    #[wire(9, with = with::wrapped)]
    limit: Option<Option<u16>>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Wire)]
struct Id(u64);

#[derive(Clone, Copy, Debug, PartialEq, Wire)]
enum Role {
    #[wire(1)]
    Worker,
}

#[derive(Clone, Debug, PartialEq, Wire)]
enum Action {
    #[wire(2)]
    Stop,
    #[wire(3)]
    Fail { reason: String },
    #[wire(4)]
    Signal(#[wire(1)] Option<i32>),
}

/// The same message for both encoders.
#[derive(Clone, PartialEq, Wire, prost::Message)]
struct Exit {
    #[wire(1)]
    #[prost(int32, optional, tag = "1")]
    code: Option<i32>,
}

#[derive(Clone, PartialEq, prost::Message)]
struct Reference {
    #[prost(string, tag = "1")]
    name: String,
    #[prost(message, optional, tag = "2")]
    stop: Option<()>,
    #[prost(string, optional, tag = "3")]
    fail: Option<String>,
    #[prost(message, optional, tag = "4")]
    signal: Option<Exit>,
    #[prost(uint64, repeated, tag = "5")]
    nodes: Vec<u64>,
    #[prost(btree_map = "string, message", tag = "6")]
    exits: BTreeMap<String, Exit>,
    #[prost(message, optional, tag = "7")]
    exit: Option<Exit>,
    #[prost(int32, tag = "8")]
    role: i32,
    #[prost(message, optional, tag = "9")]
    limit: Option<Exit>,
    #[prost(uint64, tag = "300")]
    id: u64,
}

prop_compose! {
    fn pair()(
        id in prop_oneof![Just(0), any::<u64>()],
        name in ".{0,200}",
        action in 0..3,
        reason in "a{0,1}",
        nodes in btree_set(prop_oneof![Just(0), any::<u64>()], 0..3),
        exits in btree_map("[ab]?", any::<Option<i32>>().prop_map(|code| Exit { code }), 0..3),
        code in any::<Option<i32>>(),
        limit in any::<Option<Option<u16>>>(),
    ) -> (Sample, Reference) {
        let sample = Sample {
            id: Id(id),
            action: [Action::Stop, Action::Fail { reason: reason.clone() }, Action::Signal(code)][action as usize].clone(),
            name: name.as_str().into(),
            nodes: nodes.iter().copied().map(Id).collect(),
            exits: exits.clone().into_iter().collect(),
            exit: Exit { code },
            role: Role::Worker,
            limit,
        };
        let reference = Reference {
            name,
            stop: (action == 0).then_some(()),
            fail: (action == 1).then_some(reason),
            signal: (action == 2).then_some(Exit { code }),
            nodes: nodes.into_iter().collect(),
            exits,
            exit: Some(Exit { code }),
            role: 1,
            limit: limit.map(|limit| Exit { code: limit.map(i32::from) }),
            id,
        };
        (sample, reference)
    }
}

proptest! {
    #[test]
    fn the_bytes_equal_those_of_prost((sample, reference) in pair()) {
        let bytes = reference.encode_to_vec();
        prop_assert_eq!(&sample.encode(), &bytes);
        prop_assert_eq!(Sample::decode(&bytes), Ok(sample));
    }

    #[test]
    fn damaged_input_that_both_decoders_accept_has_the_same_name_and_id((sample, _) in pair(), at: prop::sample::Index, byte: u8) {
        let mut bytes = sample.encode();
        *at.get_mut(&mut bytes) = byte;
        if let (Ok(sample), Ok(reference)) = (Sample::decode(&bytes), Reference::decode(&bytes[..])) {
            prop_assert_eq!((&*sample.name, sample.id.0), (&*reference.name, reference.id));
        }
    }
}

fn valid() -> Reference {
    Reference {
        stop: Some(()),
        exit: Some(Exit { code: None }),
        role: 1,
        ..Reference::default()
    }
}

#[test]
fn errors_name_the_field() {
    let error = |edit: fn(&mut Reference)| {
        let mut reference = valid();
        edit(&mut reference);
        let decoded = Sample::decode(&reference.encode_to_vec());
        decoded.unwrap_err().to_string()
    };
    assert_eq!(error(|r| r.exit = None), "exit is missing");
    assert_eq!(error(|r| r.stop = None), "action is missing");
    assert_eq!(error(|r| r.role = 0), "role has the unknown value 0");
    assert_eq!(
        error(|r| r.limit = Some(Exit { code: Some(65_536) })),
        "limit cannot be 65536"
    );
}

#[test]
fn malformed_input_is_rejected() {
    for (suffix, expected) in [
        (
            &[0x0a, 0x02, b'a'][..],
            "the message is malformed: truncated",
        ),
        (&[0x0a, 0x01, 0xff], "name is malformed: not UTF-8"),
        (
            &[0x08, 0x01],
            "name is malformed: expected bytes with a length",
        ),
        (
            &[0x00, 0x00],
            "the message is malformed: invalid field number",
        ),
        (&[0x0b], "the message is malformed: invalid wire type"),
        (
            &[0xff; 10],
            "the message is malformed: a varint exceeds 64 bits",
        ),
    ] {
        let bytes = [&valid().encode_to_vec(), suffix].concat();
        assert_eq!(Sample::decode(&bytes).unwrap_err().to_string(), expected);
    }
}

#[test]
fn unknown_fields_are_skipped_and_unpacked_numbers_are_accepted() {
    let unknown = [0x78, 0x01, 0x7d, 1, 2, 3, 4];
    let unpacked = [0x28, 0x07, 0x28, 0x09];
    let bytes = [&valid().encode_to_vec()[..], &unknown, &unpacked].concat();
    let nodes = Sample::decode(&bytes).unwrap().nodes;
    assert_eq!(nodes, OrdSet::from_iter([Id(7), Id(9)]));
}
