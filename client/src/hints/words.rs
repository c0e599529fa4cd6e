//! Splits, edits and prints a command line, even an invalid one.

use super::table::FLAGS;
use crate::grammar::{needs_next_word, quoted};

#[derive(Default)]
pub(super) struct Words {
    /// A first word such as Heroku's `ps:scale` is split at its colons.
    pub(super) positionals: Vec<String>,
    /// Each flag with its value.
    pub(super) options: Vec<Vec<String>>,
}

impl Words {
    pub(super) fn new(argv: &[String]) -> Self {
        let mut words = Self::default();
        let mut tokens = argv.iter().cloned();
        while let Some(token) = tokens.next() {
            if token == "--" {
                words.positionals.extend(tokens.by_ref());
            } else if token.starts_with('-') {
                let value = has_value(&token).then(|| tokens.next()).flatten();
                words
                    .options
                    .push([token].into_iter().chain(value).collect());
            } else if words.positionals.is_empty() {
                words
                    .positionals
                    .extend(token.split(':').map(str::to_owned));
            } else {
                words.positionals.push(token);
            }
        }
        words
    }
}

/// Returns whether the next word is the value of `flag`, which may be a flag of another tool.
fn has_value(flag: &str) -> bool {
    let is_spelling = |spellings: &str| spellings.split('|').any(|spelling| spelling == flag);
    needs_next_word(flag)
        || FLAGS
            .iter()
            .any(|(_, old, new)| is_spelling(old) && needs_next_word(new))
}

/// Rewrites a leading `apps:create` to `apps create`. Returns `None` if there is no such word.
pub(super) fn split_colon(argv: &[String]) -> Option<Vec<String>> {
    let (first, rest) = argv.split_first()?;
    let (noun, verb) = first.split_once(':')?;
    Some([&[noun.to_owned(), verb.to_owned()], rest].concat())
}

/// Replaces the first occurrence of a word, or of a flag in `--flag=value`.
pub(super) fn replace(argv: &[String], old: &str, new: &str) -> Vec<String> {
    let mut argv = argv.to_vec();
    let is_old = |word: &&mut String| {
        let rest = word.strip_prefix(old);
        rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('='))
    };
    if let Some(word) = argv.iter_mut().find(is_old) {
        word.replace_range(..old.len(), new);
    }
    argv
}

/// Quotes the line for a shell and replaces possible secrets with `...`, because errors end up in
/// CI logs.
pub(super) fn printable(argv: &[String]) -> String {
    let positionals = Words::new(argv).positionals;
    let names: Vec<_> = positionals.iter().map(String::as_str).collect();
    let secrets = match names[..] {
        ["registries" | "registry", "add", _, _, ..] => &names[4..],
        // In `env set NAME VALUE`, the user typed a space instead of `=`.
        ["env" | "vars", "set", _, ..] => &names[3..],
        ["env", name, "set", _, ..] if name != "mask" => &names[4..],
        _ => &[],
    };
    let pairs_are_not_secret = matches!(names[..], ["scale", ..] | ["node", "labels", ..]);
    let redact = |(index, word): (usize, &String)| {
        let (flag, value) = match word.split_once('=') {
            Some((flag, _)) if flag.starts_with("--") => word.split_at(flag.len() + 1),
            _ => ("", word.as_str()),
        };
        let is_token = flag == "--token=" || argv[..index].last().is_some_and(|w| w == "--token");
        let has_login = value.contains("://") && value.contains('@');
        match value.split_once('=') {
            _ if is_token => format!("{flag}..."),
            // `NAME=VALUE` is the placeholder in suggestions, not a secret.
            Some((_, "VALUE")) => quoted(word),
            Some((name, _)) if !pairs_are_not_secret && !name.contains("://") => {
                quoted(&format!("{flag}{name}=..."))
            }
            _ if has_login || secrets.contains(&value) => format!("{flag}..."),
            _ => quoted(word),
        }
    };
    let words: Vec<_> = argv.iter().enumerate().map(redact).collect();
    words.join(" ")
}
