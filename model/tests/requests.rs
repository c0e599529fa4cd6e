//! A request id that arrives again: a retry, or a different request.
//!
//! Format level 1 does not store the fingerprint of a request.

use fleet_model::{
    Command, Entry, Outcome, Rejection, State, Time, cluster::format::FormatLevel, command::Code,
    ids::RequestId, state::RequestFingerprint,
};

fn at_level(level: FormatLevel) -> State {
    let mut state = State::genesis();
    state.format = level;
    state
}

fn create(state: &mut State, app: &str, fingerprint: Option<u64>) -> Result<Outcome, Rejection> {
    let entry = Entry {
        index: state.index + 1,
        time: Time(1),
        request: Some(RequestId("one".into())),
        actor: "ada".into(),
        command: Command::CreateApp { name: app.into() },
    };
    state.apply_request(
        entry,
        fleet_model::command::Provenance {
            fingerprint: fingerprint.map(RequestFingerprint),
            audit: None,
        },
    )
}

#[test]
fn a_different_request_is_rejected_and_a_retry_still_gets_the_first_answer() {
    let mut state = at_level(FormatLevel::V2);
    let first = create(&mut state, "shop", Some(1));
    let reused = create(&mut state, "blog", Some(2));
    assert_eq!(reused.unwrap_err().code, Code::RequestIdReused);
    // Requests are compared by fingerprint, not by command.
    assert_eq!(create(&mut state, "blog", Some(1)), first);
    assert_eq!(create(&mut state, "shop", None), first);
    assert_eq!(state.apps.len(), 1);
}

#[test]
fn level_1_ignores_fingerprints() {
    let [mut with_fingerprint, mut without_fingerprint] = [FormatLevel::V1; 2].map(at_level);
    let first = create(&mut without_fingerprint, "shop", None);
    assert_eq!(create(&mut with_fingerprint, "shop", Some(1)), first);
    assert_eq!(with_fingerprint, without_fingerprint);
    assert_eq!(create(&mut with_fingerprint, "blog", Some(2)), first);
    with_fingerprint.format = FormatLevel::V2;
    assert_eq!(create(&mut with_fingerprint, "shop", Some(1)), first);
}
