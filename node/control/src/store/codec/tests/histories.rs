//! Replays logs of every format level, which the simulation of fleet 0.5.0 has written, and compares
//! the states with those that 0.5.0 reached (docs/formats.md). Each log ends with the migration.
//!
//! If this fails, a change of `apply` gives an existing log another result. A cluster would then
//! lose changes when it opens its data directory, or diverge during its upgrade.

use std::fmt::Write as _;

use fleet_model::command::migration;
use sha2::{Digest as _, Sha256};

use super::*;

/// The hash of a state takes much longer than a command.
const ENTRIES_PER_HASH: usize = 50;

#[derive(Wire)]
struct History {
    /// The format level at which it begins, and its seed.
    #[wire(1)]
    name: String,
    #[wire(2)]
    entries: Vec<Logged>,
}

#[derive(Wire)]
struct Logged {
    #[wire(1)]
    time: Time,
    #[wire(2)]
    request: Option<RequestId>,
    #[wire(3)]
    actor: Arc<str>,
    #[wire(flatten)]
    command: Command,
}

/// Returns a digest of the states along the log.
fn replay(history: &History) -> String {
    let (mut state, mut digest) = (State::before_log(), Sha256::new());
    for entries in history.entries.chunks(ENTRIES_PER_HASH) {
        for logged in entries {
            // A rejection is a result like any other.
            let _ = state.apply(Entry {
                index: state.index + 1,
                time: logged.time,
                request: logged.request.clone(),
                actor: logged.actor.clone(),
                command: logged.command.clone(),
            });
        }
        digest.update(hash_without_text(&state));
    }
    assert_eq!(migration::next_step(&state), None, "{}", history.name);
    format!("{:x}", digest.finalize())
}

#[test]
fn the_logs_of_every_format_give_the_states_that_they_gave() {
    let mut found = String::new();
    for bytes in fixtures::messages(include_bytes!("fixtures/histories.zst")) {
        let history = History::decode(&bytes).unwrap();
        writeln!(found, "{} {}", history.name, replay(&history)).unwrap();
    }
    let expected = include_str!("fixtures/histories.txt");
    let differing = Vec::from_iter(found.lines().filter(|line| !expected.contains(line)));
    assert!(found == expected, "these differ:\n{}", differing.join("\n"));
}
