#![allow(clippy::unwrap_used)]

use fleet_model::{
    Command, Detail,
    ids::{AppName, EnvironmentKey, EnvironmentName, RequestId},
};

use super::*;

fn committed(index: u64, payload: &[u8]) -> Committed<'_> {
    Committed {
        index,
        term: 1,
        time_ms: 1_000 * index,
        payload,
    }
}

fn create_app(name: &str, request: Option<&str>) -> Bytes {
    let request = request.map(|id| RequestId(id.into()));
    let command = Command::CreateApp {
        name: name.to_owned(),
    };
    codec::encode_command(request.as_ref(), "ada", &command)
}

#[test]
fn the_published_state_includes_the_whole_batch() {
    let (mut machine, receiver) = ReplicatedState::new(keys("1"));
    let (shop, blog) = (create_app("shop", None), create_app("blog", None));
    let results = machine
        .apply(&[committed(4, &shop), committed(7, &blog)])
        .unwrap();
    assert_eq!(results.len(), 2);
    assert!(receiver.has_changed().unwrap());
    let state = receiver.borrow().clone();
    assert_eq!((state.index, state.now), (7, Time(7_000)));
    assert_eq!(state.apps.len(), 2);
    let last = codec::decode_result(&results[1]).unwrap().unwrap();
    assert_eq!((last.index, last.detail), (7, Detail::Done));
}

#[test]
fn a_retry_returns_the_first_result_even_after_a_restore() {
    let (mut machine, _receiver) = ReplicatedState::new(keys("1"));
    let shop = create_app("shop", Some("r1"));
    let first = machine.apply(&[committed(4, &shop)]).unwrap();
    let mut body = Vec::new();
    machine.view().write(&mut body).unwrap();

    let (mut restored, receiver) = ReplicatedState::new(keys("1"));
    restored.restore(&mut body.as_slice()).unwrap();
    assert_eq!(*receiver.borrow(), machine.state);
    assert_eq!(restored.apply(&[committed(9, &shop)]).unwrap(), first);
}

#[test]
fn an_entry_that_cannot_be_decoded_is_not_skipped() {
    let shop = create_app("shop", None);
    let malformed = vec![0xff, 0xff];
    // The entries are protobuf. `newer_version` sets field 1, the format version, to 99.
    // `unknown_command` has version 1 and an empty field 9; no command has that number.
    let newer_version = [&shop[..], b"\x08\x63"].concat();
    let unknown_command = b"\x08\x01\x4a\x00".to_vec();
    for payload in [malformed, newer_version, unknown_command] {
        let (mut machine, receiver) = ReplicatedState::new(keys("1"));
        let batch = [committed(5, &payload), committed(6, &shop)];
        assert_eq!(machine.apply(&batch).unwrap_err().index, 5);
        assert_eq!(*receiver.borrow(), State::before_log());
    }
}

#[test]
fn an_invalid_value_is_rejected_and_changes_only_the_index_and_time() {
    let (mut machine, receiver) = ReplicatedState::new(keys("1"));
    let before = machine.state.clone();
    let command = Command::SetDefaultEnvironment {
        environment: EnvironmentKey {
            app: AppName::parse("shop").unwrap(),
            name: EnvironmentName::parse("prod").unwrap(),
        },
    };
    let mut payload = codec::encode_command(None, "ada", &command).to_vec();
    // Turns the environment name `prod` into the invalid `pro!`.
    *payload.last_mut().unwrap() = b'!';
    let results = machine.apply(&[committed(6, &payload)]).unwrap();
    let rejection = codec::decode_result(&results[0]).unwrap().unwrap_err();
    assert_eq!(rejection.code, Code::InvalidValue);
    let mut expected = before;
    expected.index = 6;
    expected.now = Time(6_000);
    assert_eq!(*receiver.borrow(), expected);
}

#[test]
fn a_view_does_not_see_what_is_applied_after_it() {
    let (mut machine, _receiver) = ReplicatedState::new(keys("1"));
    let view = machine.view();
    let before = machine.state.clone();
    machine
        .apply(&[committed(4, &create_app("shop", None))])
        .unwrap();
    let mut body = Vec::new();
    view.write(&mut body).unwrap();
    assert_eq!(
        sealed::read_state(&keys("1").borrow(), &mut body.as_slice()).unwrap(),
        before
    );
}

#[test]
fn a_truncated_snapshot_leaves_the_state_untouched() {
    let (mut machine, receiver) = ReplicatedState::new(keys("1"));
    machine
        .apply(&[committed(4, &create_app("shop", None))])
        .unwrap();
    let mut body = Vec::new();
    machine.view().write(&mut body).unwrap();
    let before = receiver.borrow().clone();
    for length in 0..body.len() {
        let cut = machine.restore(&mut &body[..length]);
        assert!(
            matches!(cut, Err(RestoreError::Invalid(_))),
            "cut at {length}"
        );
    }
    assert_eq!(*receiver.borrow(), before);
}

fn keys(digit: &str) -> watch::Receiver<ClusterKey> {
    watch::channel(ClusterKey::parse(&digit.repeat(64)).unwrap()).1
}

#[test]
fn sealed_entries_and_snapshots_need_their_key_and_look_too_new_to_older_versions() {
    let state = State::genesis();
    let command = fleet_model::Command::CreateApp {
        name: "plain-text".to_owned(),
    };
    let payload = &sealed::seal_entry(
        &keys("1").borrow(),
        &codec::encode_command(None, "ada", &command),
    );
    let entries = [Committed {
        index: 1,
        term: 1,
        time_ms: 1,
        payload,
    }];
    let (mut machine, applied) = ReplicatedState::from_state(state, keys("1"));
    machine.apply(&entries).unwrap();
    assert_eq!(applied.borrow().apps.len(), 1);
    let mut snapshot = Vec::new();
    machine.view().write(&mut snapshot).unwrap();
    assert!(!String::from_utf8_lossy(&[&payload[..], &snapshot].concat()).contains("plain-text"));
    // The level is in the first field.
    assert_eq!(
        <(u32, u32) as fleet_wire::Wire>::decode(payload),
        Ok((3, 0))
    );

    let (mut same_key, restored) = machine.emptied();
    same_key.restore(&mut &snapshot[..]).unwrap();
    assert!(*restored.borrow() == *applied.borrow());
    let (mut other_key, _) = ReplicatedState::new(keys("2"));
    for error in [
        other_key.apply(&entries).unwrap_err().to_string(),
        other_key
            .restore(&mut &snapshot[..])
            .unwrap_err()
            .to_string(),
    ] {
        assert!(error.contains("lacks the cluster key"), "{error}");
    }
}
