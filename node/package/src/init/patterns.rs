//! Finds words and versions in the files of an app.

use regex::Regex;

/// Patterns are constants of this module's users, never text of the app.
pub(super) fn regex(pattern: &str) -> Regex {
    Regex::new(pattern).expect("a valid pattern")
}

pub(super) fn is_match(pattern: &str, text: &str) -> bool {
    regex(pattern).is_match(text)
}

/// Returns the first group of the first match.
pub(super) fn capture<'a>(pattern: &str, text: &'a str) -> Option<&'a str> {
    Some(regex(pattern).captures(text)?.get(1)?.as_str())
}

pub(super) fn is_comment(line: &str) -> bool {
    let line = line.trim_start();
    line.starts_with(['#', '*']) || line.starts_with("//")
}

pub(super) fn has_word(list: &str, word: &str) -> bool {
    list.split_whitespace().any(|it| it == word)
}

/// Whether the version in `text` precedes `bound`. A text without a version does not.
pub(super) fn is_older(text: &str, bound: &str) -> bool {
    let numbers = |text| -> Option<Vec<u32>> {
        parse_version(text, 3)?
            .split('.')
            .map(|it| it.parse().ok())
            .collect()
    };
    numbers(text)
        .zip(numbers(bound))
        .is_some_and(|(mut version, bound)| {
            version.resize(bound.len(), 0);
            version < bound
        })
}

/// Returns the first `parts` numbers of the version in a text such as `python-3.12.4` or `>=20.1`.
pub(super) fn parse_version(text: &str, parts: usize) -> Option<String> {
    let rest = &text[text.find(|c: char| c.is_ascii_digit())?..];
    let version = rest
        .split(|c: char| !c.is_ascii_digit() && c != '.')
        .next()?;
    let numbers = version.split('.').take_while(|number| !number.is_empty());
    Some(Vec::from_iter(numbers.take(parts)).join("."))
}
