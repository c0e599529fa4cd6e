//! Property tests of the grammar. `canonical` reorders a command line.

use proptest::prelude::*;

use super::words::{ENVIRONMENT_VERBS, VARIABLE_VERBS};
use super::{canonical, is_environment_name, is_release_reference, synonyms};
use crate::args::COMMANDS;

/// Generates words of the grammar and arbitrary strings.
fn word() -> impl Strategy<Value = String> {
    let known: Vec<&'static str> = ENVIRONMENT_VERBS
        .iter()
        .chain(VARIABLE_VERBS)
        .map(|verb| verb.word)
        .chain([
            "env",
            "envs",
            "vars",
            "help",
            "apps",
            "app",
            "p",
            "release",
            "node",
            "config",
            "limits",
            "desired",
            "prod",
            "qa",
            "8ef9d2f",
            "RABCDEFGHIJ",
            "active",
            "ON",
            "off",
            "rm",
            "4",
            "A=1",
            "-a",
            "-e",
            "-w",
            "-o",
            "--env",
            "--env=qa",
            "--",
            "-",
            "--message",
            "--help",
            "",
        ])
        .collect();
    prop_oneof![4 => prop::sample::select(known).prop_map(str::to_owned), 1 => any::<String>()]
}

proptest! {
    #[test]
    fn never_panics(line in prop::collection::vec(word(), 0..8)) {
        let _ = canonical(&line);
    }

    #[test]
    fn canonical_is_idempotent(line in prop::collection::vec(word(), 0..8)) {
        prop_assume!(!line.iter().any(|w| w == "help" || w == "--help"));
        if let Ok(once) = canonical(&line) {
            prop_assert_eq!(canonical(&once), Ok(once.clone()));
        }
    }

    /// A verb must never act on an environment, app or release that the user did not type.
    #[test]
    fn every_argument_comes_from_the_input(line in prop::collection::vec(word(), 0..8)) {
        let inserted_words = ["envs", "vars", "list", "describe", "recycling", "status", "show", "releases", "--help", "--unset", "--undo", "varnish"];
        let is_synonym = |token: &str| line.iter().any(|word| synonyms::verbs(word).contains(&token));
        let nouns = Vec::from_iter(line.iter().filter_map(|word| synonyms::noun(&COMMANDS, word)));
        let is_noun = |token: &str| nouns.iter().any(|noun| noun.get_name() == token);
        let tokens = canonical(&line).unwrap_or_default();
        let command = tokens.iter().position(|token| !token.starts_with('-'));
        for (index, token) in tokens.into_iter().enumerate() {
            let value = token.strip_prefix("--").and_then(|flag| flag.split_once('='));
            let typed = |word: &str| line.iter().any(|w| w == word || w.ends_with(word));
            prop_assert!(
                inserted_words.contains(&token.as_str()) || typed(&token) || value.is_some_and(|(_, v)| typed(v))
                    || ["--wait", "--stale"].contains(&token.as_str()) || is_synonym(&token)
                    || command == Some(index) && is_noun(&token),
                "{token} is not in {line:?}"
            );
        }
    }

    #[test]
    fn a_verb_with_one_word_too_few_is_refused(
        verb in prop::sample::select(ENVIRONMENT_VERBS.iter().filter(|v| v.min >= 2).collect::<Vec<_>>()),
        argument in word(),
        name_first in any::<bool>(),
    ) {
        // Exclude verbs as the argument: the grammar could read that word as the verb and the other
        // as a name.
        let is_verb = ENVIRONMENT_VERBS.iter().chain(VARIABLE_VERBS).any(|v| v.word == argument);
        prop_assume!(!argument.starts_with('-') && !is_verb);
        let (first, second) = if name_first { (&*argument, verb.word) } else { (verb.word, &*argument) };
        let result = canonical(&["env", first, second].map(str::to_owned));
        prop_assert!(result.is_err(), "{result:?}");
    }

    #[test]
    fn names_and_release_references_never_overlap(word in "[a-zA-Z0-9-]{1,14}") {
        prop_assert!(!(is_environment_name(&word) && is_release_reference(&word)));
    }
}
