//! What the state hashes cover.

use fleet_model::{
    Command, build::BuildStatus, cluster::event::Event, command::Code, state::CachedResponse,
};
use fleet_raft::StateMachine as _;
use sha2::{Digest as _, Sha256};

use super::*;
use crate::store::state_machine::ReplicatedState;

/// Returns a state with a cached rejection and a failed build, and with `text` in each message.
fn worded(level: FormatLevel, text: &str) -> State {
    let mut state = state_after(cluster::data_commands());
    state.format = level;
    let reword = |event: &Event| Event {
        message: text.to_owned(),
        fields: [(text.to_owned(), text.to_owned())].into(),
        ..event.clone()
    };
    state.events = state
        .events
        .iter()
        .map(|(key, event)| (*key, reword(event)))
        .collect();
    let rejection = Rejection::new(Code::InUse, text).hint(text);
    cache(&mut state, rejection.candidates(vec![text.to_owned()]));
    let (id, mut build) = state.builds.get_min().unwrap().clone();
    build.status = BuildStatus::Failed {
        reason: text.into(),
    };
    state.builds.insert(id, build);
    state
}

fn cache(state: &mut State, rejection: Rejection) {
    let response = CachedResponse {
        index: 0,
        result: Err(rejection),
        fingerprint: None,
    };
    state
        .cached_responses
        .insert(RequestId("refused".into()), response.into());
}

/// Returns the hash that Raft compares.
fn compared(state: &State) -> [u8; 32] {
    let (machine, _) = ReplicatedState::from_state(
        state.clone(),
        tokio::sync::watch::channel(fleet_trust::ClusterKey::generate()).1,
    );
    machine.view().hash().unwrap()
}

#[test]
fn replicas_that_word_their_messages_differently_have_one_hash() {
    for level in [FormatLevel(1), FormatLevel(2), FormatLevel(3)] {
        let (one, other) = (worded(level, "one"), worded(level, "another"));
        assert_eq!(compared(&one), compared(&other));
        assert_eq!(hash(&one) == hash(&other), level == FormatLevel(3));
    }
}

#[test]
fn the_hash_covers_what_happened() {
    let changes: [fn(&mut State); 4] = [
        |state| cache(state, Rejection::new(Code::Stale, "one")),
        |state| commit(state, Command::SetRebalanceRate { per_minute: 1 }),
        |state| std::sync::Arc::make_mut(&mut state.events[&1]).type_name = "app.other".to_owned(),
        |state| {
            let id = state.builds.get_min().unwrap().0.clone();
            state.builds[&id].status = BuildStatus::Running;
        },
    ];
    let state = worded(FormatLevel(3), "one");
    for (number, change) in changes.into_iter().enumerate() {
        let mut changed = state.clone();
        change(&mut changed);
        assert_ne!(compared(&changed), compared(&state), "change {number}");
    }
}

/// Fleet 0.2.0 and 0.1.0 write this hash into their backups, and expect it in those that they read.
#[test]
fn below_level_3_the_hash_is_that_of_the_encoded_state() {
    let state = worded(FormatLevel(2), "one");
    assert_eq!(hash(&state)[..], Sha256::digest(encode_state(&state))[..]);
}
