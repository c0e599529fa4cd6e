//! Resolves aliases and default verbs, and reports unavailable commands. In `fleet apps list`,
//! `apps` is the noun and `list` is the verb. The noun `env` has its own module, `environment`.

use super::environment;
use super::error::SyntaxError;
use super::positionals::Line;
use crate::args::COMMANDS;

/// Each alias with the command that it stands for.
const ALIASES: &[(&str, &[&str])] = &[
    ("nodes", &["node"]),
    ("previews", &["preview"]),
    ("registry", &["registries"]),
    ("volume", &["volumes"]),
    ("domain", &["domains"]),
    ("contexts", &["context"]),
    ("snapshots", &["snapshot"]),
    ("rollback", &["releases", "rollback"]),
    ("racks", &["context", "list"]),
    ("switch", &["context", "use"]),
];

/// If the verb is omitted, the first of these verbs that the noun supports is used.
const DEFAULT_VERBS: [&str; 4] = ["list", "show", "status", "open"];

/// Nouns that this version does not implement. They come from Anchor Fleet and Convox, two
/// platforms whose CLIs fleet imitates, and get a "not available yet" error.
const UNAVAILABLE_NOUNS: &[&str] = &[
    "api",
    "auth",
    "deploy-debug",
    "limits",
    "rack",
    "ssl",
    "start",
    "test",
    "update",
    "updates",
];

/// Verbs that this version does not implement, listed by noun.
const UNAVAILABLE_VERBS: &[(&str, &[&str])] = &[
    ("apps", &["params", "export", "import"]),
    ("builds", &["export", "import", "import-image"]),
    ("services", &["update", "triggers"]),
    ("database", &["deadlocks"]),
    ("config", &["billing-alarm"]),
    ("log", &["delete"]),
    ("report", &["billing"]),
];

/// Returns the canonical words of a line that does not start with `env` or `envs`.
pub(super) fn dispatch(line: Line) -> Result<Vec<String>, SyntaxError> {
    let noun = line.first().unwrap_or_default().to_owned();
    let line = line.without_first();
    if noun == "vars" {
        return environment::variables(line);
    }
    let mut words = lookup(ALIASES, &noun).map_or(vec![noun.as_str()], <[_]>::to_vec);
    let command = words
        .iter()
        .try_fold(&*COMMANDS, |parent, word| parent.find_subcommand(word));
    let Some(command) = command else {
        return Err(match UNAVAILABLE_NOUNS.contains(&noun.as_str()) {
            true => SyntaxError::NotAvailable { command: noun },
            false => SyntaxError::UnknownNoun { word: noun },
        });
    };
    let has_verb = |verb: &&str| command.find_subcommand(verb).is_some();
    match line.first() {
        Some(verb)
            if lookup(UNAVAILABLE_VERBS, &noun).is_some_and(|verbs| verbs.contains(&verb)) =>
        {
            let command = format!("{noun} {verb}");
            return Err(SyntaxError::NotAvailable { command });
        }
        Some(verb) if command.has_subcommands() && !has_verb(&verb) => {
            let word = verb.to_owned();
            return Err(SyntaxError::UnknownVerb { noun, word });
        }
        // Other platforms set variables with `config set NAME=VALUE`. In fleet, that command sets
        // the content of a config, a file that services mount.
        Some("set") if noun == "config" => {
            if let Some(word) = line.positional(1).filter(|word| word.contains('=')) {
                return Err(SyntaxError::NotAConfig { word: word.into() });
            }
        }
        None if !line.asks_help() => words.extend(DEFAULT_VERBS.into_iter().find(has_verb)),
        _ => {}
    }
    Ok(environment::prefixed(&words, line))
}

fn lookup<'a>(table: &[(&str, &'a [&'a str])], noun: &str) -> Option<&'a [&'a str]> {
    table.iter().find(|row| row.0 == noun).map(|row| row.1)
}
