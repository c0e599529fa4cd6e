//! A request id that arrives again: a retry, or a different request.

use fleet_model::{
    Command, Entry, Outcome, Rejection, State, Time, command::Code, ids::RequestId,
    state::RequestFingerprint,
};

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
    let mut state = State::genesis();
    let first = create(&mut state, "shop", Some(1));
    let reused = create(&mut state, "blog", Some(2));
    assert_eq!(reused.unwrap_err().code, Code::RequestIdReused);
    // Requests are compared by fingerprint, not by command.
    assert_eq!(create(&mut state, "blog", Some(1)), first);
    assert_eq!(create(&mut state, "shop", None), first);
    assert_eq!(state.apps.len(), 1);
}
