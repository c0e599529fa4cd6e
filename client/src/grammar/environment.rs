//! Rewrites a command that starts with `env` to `envs` (environments) or `vars` (variables).
//!
//! The first positional is tried as a variable verb, as an environment verb and as an environment's
//! name, in that order. A verb that needs an environment takes it from its arguments or from `-e`.
//! Without either it is an error, so that `env load 8ef9d2f` does not act on the default
//! environment by accident.

use super::error::{SyntaxError, redact_value};
use super::flags::GlobalFlags;
use super::positionals::Line;
use super::switches;
use super::unsupported::refuse_unsupported;
use super::words::{
    DESCRIBE, ENVIRONMENT_VERBS, VARIABLE_VERBS, Verb, find, find_synonym, has_name_syntax,
    is_environment_name, is_release_reference, is_reserved_verb,
};
use crate::args::COMMANDS;
use crate::nearest::nearest;

/// Handles the words after `env`.
pub(super) fn dispatch(line: Line, flags: &mut GlobalFlags) -> Result<Vec<String>, SyntaxError> {
    let Some(first) = line.first() else {
        if line.asks_help() {
            return Ok(line.with_first("env".to_owned()).into_tokens());
        }
        return Ok(prefixed(&["vars", "list"], line));
    };
    let is_alone = line.count() == 1 && !line.asks_help();
    if find(VARIABLE_VERBS, first).is_some() {
        variables(line)
    } else if first == "ls" && is_alone && flags.check_environment(first).is_ok() {
        Ok(prefixed(
            &["envs", "list", "--or-describe=ls"],
            line.without_first(),
        ))
    } else if find(&ENVIRONMENT_VERBS, first).is_some() && !is_used_as_name(first, &line, flags)
        || is_used_as_synonym(first, &line, flags)
    {
        verb_first(line, flags)
    } else {
        name_first(line, flags)
    }
}

/// Returns whether `verb` is meant as the name of an environment. A verb that is not a reserved
/// word is read as a name if it stands before a reserved verb, or alone and without `-e`.
fn is_used_as_name(verb: &str, line: &Line, flags: &GlobalFlags) -> bool {
    let is_alone = || line.clone().into_tokens().len() == 1 && flags.environment().is_none();
    !is_reserved_verb(verb) && line.positional(1).map_or_else(is_alone, is_reserved_verb)
}

/// Returns whether `word` is meant as the synonym of a verb. An environment can have the name `new`
/// or `show`, so those are read as a name before any verb, and alone.
fn is_used_as_synonym(word: &str, line: &Line, flags: &GlobalFlags) -> bool {
    let is_verb = |word| find_synonym(&ENVIRONMENT_VERBS, word).or(find(VARIABLE_VERBS, word));
    let has_other_name = flags.environment().is_some_and(|name| name != word);
    let is_synonym = find(&ENVIRONMENT_VERBS, word).is_none() && is_verb(word).is_some();
    is_synonym
        && match line.positional(1) {
            Some(second) => is_verb(second).is_none(),
            None => has_other_name || line.asks_help(),
        }
}

/// Replaces a synonym in `env VERB` with the verb that the help lists.
pub(super) fn with_listed_verb(mut line: Line) -> Line {
    let word = line.positional(1).unwrap_or_default();
    if let Some(verb) = find_synonym(&ENVIRONMENT_VERBS, word) {
        line.replace(1, verb.word);
    }
    line
}

/// Handles `VERB ENV ...` after `env` or `envs`.
pub(super) fn verb_first(line: Line, flags: &GlobalFlags) -> Result<Vec<String>, SyntaxError> {
    let Some(first) = line.first().map(str::to_owned) else {
        return Ok(without_verb("envs", line));
    };
    let verb = find_synonym(&ENVIRONMENT_VERBS, &first).ok_or_else(|| unknown("env", &first))?;
    environments(verb, line.without_first(), None, flags)
}

/// Handles `VERB ...` after `vars`, and variable verbs after `env`.
pub(super) fn variables(line: Line) -> Result<Vec<String>, SyntaxError> {
    let Some(first) = line.first().map(str::to_owned) else {
        return Ok(without_verb("vars", line));
    };
    if matches!(&*first, "list" | "ls") {
        return Ok(prefixed(&["vars", "list"], line.without_first()));
    }
    let verb = find(VARIABLE_VERBS, &first).ok_or_else(|| unknown("vars", &first))?;
    let line = line.without_first();
    check_count(verb, format!("env {}", verb.word), &line)?;
    Ok(prefixed(&["vars", verb.word], line))
}

fn without_verb(noun: &str, line: Line) -> Vec<String> {
    match line.asks_help() {
        true => prefixed(&[noun], line),
        false => prefixed(&[noun, "list"], line),
    }
}

/// Handles `NAME` and `NAME VERB ...`.
fn name_first(line: Line, flags: &mut GlobalFlags) -> Result<Vec<String>, SyntaxError> {
    let name = line.first().unwrap_or_default().to_owned();
    let Some(second) = line.positional(1).map(str::to_owned) else {
        check_name(&name)?;
        let line = line.without_first();
        return environments(&DESCRIBE, line, Some(name), flags);
    };
    let variable = find(VARIABLE_VERBS, &second);
    let environment = find_synonym(&ENVIRONMENT_VERBS, &second);
    if variable.is_none() && environment.is_none() {
        return Err(unknown_pair(&name, &second));
    }
    check_name(&name)?;
    let line = line.without_first();
    match environment {
        Some(verb) => environments(verb, line.without_first(), Some(name), flags),
        None => {
            flags.set_environment(name)?;
            variables(line)
        }
    }
}

/// Returns `envs VERB [SUBVERB] ENV ...`, the order that clap parses. `name` is the environment if
/// the user gave it before the verb.
fn environments(
    verb: &Verb,
    mut line: Line,
    name: Option<String>,
    flags: &GlobalFlags,
) -> Result<Vec<String>, SyntaxError> {
    refuse_unsupported(&["env", verb.word])?;
    let mut verb = verb;
    if verb.word == "cache" && line.first() != Some("flush") {
        line = with_defined_switch(&["envs", "varnish"], line);
    }
    if verb.word == "cache" && line.first().is_some_and(|word| word != "flush") {
        let last = line.positional(line.count() - 1).unwrap_or_default();
        if !["ON", "OFF"].iter().any(|it| it.eq_ignore_ascii_case(last)) {
            return missing_subverb(verb, vec!["envs", "cache"], line);
        }
        verb = find(&ENVIRONMENT_VERBS, "varnish").unwrap_or(verb);
    }
    let mut words = vec!["envs", verb.word];
    if !verb.subverbs.is_empty() {
        let Some(word) = line.first().map(str::to_owned) else {
            return missing_subverb(verb, words, line);
        };
        let command_name = format!("env {}", verb.word);
        verb = find_synonym(verb.subverbs, &word).ok_or_else(|| unknown(&command_name, &word))?;
        words.push(verb.word);
        line = line.without_first();
    }
    let command_name = format!("env {}", words[1..].join(" "));
    if let Some(name) = name {
        flags.check_environment(&name)?;
        if verb.max == 0 {
            return Err(too_many(verb, command_name, name));
        }
        line = line.with_first(name);
    } else if let Some(flag) = flags.environment()
        && verb.min > 0
    {
        line = insert_environment_flag(verb, line, flag)?;
    }
    if line.asks_help() {
        return Ok(prefixed(&words, line));
    }
    let line = with_defined_switch(&words, line).with_repeated_option("--sql-scripts");
    check_order(verb, &command_name, &line)?;
    check_count(verb, command_name, &line)?;
    Ok(prefixed(&words, line))
}

/// Applies [`switches::rewrite`] for the command at `path`.
fn with_defined_switch(path: &[&str], line: Line) -> Line {
    let mut words = path.iter();
    match words.try_fold(&*COMMANDS, |parent, word| parent.find_subcommand(word)) {
        Some(command) => switches::rewrite(command, line),
        None => line,
    }
}

fn missing_subverb(verb: &Verb, words: Vec<&str>, line: Line) -> Result<Vec<String>, SyntaxError> {
    if line.asks_help() {
        return Ok(prefixed(&words, line));
    }
    let command_name = format!("env {}", verb.word);
    Err(match line.count() {
        0 | 1 => too_few(verb, command_name),
        _ => SyntaxError::NoForm {
            usage: verb.usage(&command_name),
            verb: command_name,
        },
    })
}

/// Inserts `flag`, the value of `-e`, after the verb, unless it is already there. Fails if the line
/// names another environment.
fn insert_environment_flag(verb: &Verb, line: Line, flag: &str) -> Result<Line, SyntaxError> {
    let can_be_argument =
        |word| line.count() < verb.min || verb.has_optional_name() || is_other_argument(word);
    match line.first() {
        Some(first) if first == flag => Ok(line),
        Some(first) if line.count() == verb.max || !can_be_argument(first) => {
            Err(SyntaxError::TwoEnvironments {
                name: first.to_owned(),
                flag: flag.to_owned(),
            })
        }
        _ => Ok(line.with_first(flag.to_owned())),
    }
}

/// Returns whether a word is an argument other than an environment: a release or a number.
fn is_other_argument(word: &str) -> bool {
    is_release_reference(word) || !has_name_syntax(word)
}

/// Checks that the first word after a verb is an environment name. A common mistake is to put the
/// release there.
fn check_order(verb: &Verb, command_name: &str, line: &Line) -> Result<(), SyntaxError> {
    let Some(first) = line.first().filter(|_| verb.min > 0) else {
        return Ok(());
    };
    if command_name == "env create" {
        return check_name(first);
    }
    if has_name_syntax(first) && !is_release_reference(first) {
        return Ok(());
    }
    let usage = verb.usage(command_name);
    let hint = if line.count() < verb.min {
        format!("which environment? usage: fleet {usage}")
    } else {
        format!("the environment comes first: fleet {usage}")
    };
    Err(SyntaxError::NotAName {
        word: first.to_owned(),
        hint,
    })
}

fn check_name(word: &str) -> Result<(), SyntaxError> {
    if is_environment_name(word) {
        return Ok(());
    }
    let hint = if word.contains('=') {
        format!("to set a variable: fleet env set {}", redact_value(word))
    } else if is_release_reference(word) {
        "it looks like a release; environments come first: fleet env ENV VERB".to_owned()
    } else if has_name_syntax(word) {
        "it is a reserved word".to_owned()
    } else {
        "a name has at most 31 lowercase letters, digits and dashes, and starts with a letter"
            .to_owned()
    };
    Err(SyntaxError::NotAName {
        word: word.to_owned(),
        hint,
    })
}

fn check_count(verb: &Verb, command_name: String, line: &Line) -> Result<(), SyntaxError> {
    if line.asks_help() {
        return Ok(());
    }
    if line.count() < verb.min {
        return Err(too_few(verb, command_name));
    }
    if let Some(extra) = line.positional(verb.max) {
        return Err(too_many(verb, command_name, extra.to_owned()));
    }
    Ok(())
}

fn too_few(verb: &Verb, command_name: String) -> SyntaxError {
    SyntaxError::TooFew {
        usage: verb.usage(&command_name),
        verb: command_name,
    }
}

fn too_many(verb: &Verb, command_name: String, extra: String) -> SyntaxError {
    SyntaxError::TooMany {
        usage: verb.usage(&command_name),
        verb: command_name,
        extra,
    }
}

/// Returns the error for two words of which neither is a verb, and guesses which one is misspelt.
fn unknown_pair(first: &str, second: &str) -> SyntaxError {
    let is_typo = |word| nearest(word, all_verbs()).is_some();
    if is_typo(second) || (!is_typo(first) && has_name_syntax(first)) {
        return unknown(&format!("env {}", redact_value(first)), second);
    }
    match check_name(first) {
        Err(error) if !is_typo(first) => error,
        _ => unknown("env", first),
    }
}

fn unknown(noun: &str, word: &str) -> SyntaxError {
    SyntaxError::UnknownVerb {
        noun: noun.to_owned(),
        word: word.to_owned(),
    }
}

fn all_verbs() -> impl Iterator<Item = &'static str> {
    VARIABLE_VERBS
        .iter()
        .chain(&*ENVIRONMENT_VERBS)
        .map(|verb| verb.word)
}

/// Returns `words` followed by the words of `line`.
pub(super) fn prefixed(words: &[&str], line: Line) -> Vec<String> {
    words
        .iter()
        .map(|word| (*word).to_owned())
        .chain(line.into_tokens())
        .collect()
}
