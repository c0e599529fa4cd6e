//! Suggestions for typos and for commands of other tools.

use fleet_client::{Exit, args, grammar};

use crate::run::fleet;

/// Asserts that a suggestion parses once its placeholders are replaced with sample values.
fn assert_parses(suggestion: &str) {
    let value = |word: String| match word.as_str() {
        "ENV" => "prod".to_owned(),
        "N" => "3".to_owned(),
        "SERVICE=N" => "web=3".to_owned(),
        _ => word,
    };
    let words = shlex::split(suggestion).unwrap();
    let words: Vec<_> = words.into_iter().map(value).collect();
    let canonical = grammar::canonical(&words).expect(suggestion);
    if let Err(error) = args::parse(&canonical) {
        // clap also returns `--help` as an error, but prints it to standard output.
        assert!(!error.use_stderr(), "{suggestion}: {error}");
    }
}

#[tokio::test]
async fn mistyped_commands_get_a_command_that_parses() {
    let mut transcript = String::new();
    for typed in include_str!("hints.txt").lines() {
        let outcome = fleet(typed, &[]).run().await;
        assert_eq!(outcome.exit, Exit::Usage, "{typed}: {}", outcome.errors);
        let hint = outcome.errors.split_once("\nhint: ");
        if let Some((_, suggestion)) = hint.and_then(|(_, hint)| hint.split_once(": fleet ")) {
            assert_parses(suggestion);
        }
        transcript += &format!("$ fleet {typed}\n{}\n", outcome.errors);
    }
    insta::assert_snapshot!(transcript);
}

#[tokio::test]
async fn hints_do_not_repeat_secrets() {
    for typed in [
        "config:set A=s3cret",
        "config set A=s3cret",
        "secrets set A s3cret",
        "env st A s3cret",
        "env prod st A=s3cret",
        "deplyo --build-arg A=s3cret",
        "deplyo --build-arg=A=s3cret",
        "registries ad host user s3cret",
        "swarm join --token s3cret 10.0.0.1:7400",
        "node jion --token=s3cret 10.0.0.1:7400",
        "config rpeo https://user:s3cret@example.org/a.git",
    ] {
        let outcome = fleet(typed, &[]).run().await;
        outcome.expect(Exit::Usage, &[": fleet "]);
        assert!(!outcome.errors.contains("s3cret"), "{}", outcome.errors);
    }
}
