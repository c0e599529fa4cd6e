//! Parses `NAME=VALUE` from arguments and from `.env` files.

use std::collections::BTreeMap;

use crate::failure::{Failure, Result};
use crate::grammar::is_environment_name;
use crate::output::Console;
use fleet_manifest::dotenv;

/// Parses arguments. If a name is repeated, the last value is used.
pub(super) fn parse_pairs(words: &[String]) -> Result<BTreeMap<String, String>> {
    let numbered = words.iter().enumerate();
    numbered
        .map(|(index, word)| parse_pair(word).ok_or_else(|| invalid_pair(index, word)))
        .collect()
}

/// Reads a `.env` file and prints its warnings.
pub(super) fn parse_dotenv(console: &mut Console, text: &str) -> Result<BTreeMap<String, String>> {
    let file = dotenv::File::parse(text)
        .map_err(|error| Failure::usage(error.to_string()).hint(dotenv::HINT))?;
    for warning in file.warnings() {
        console.warn(warning);
    }
    Ok(file.variables)
}

fn parse_pair(text: &str) -> Option<(String, String)> {
    let (name, value) = text.split_once('=')?;
    dotenv::is_name(name).then(|| (name.to_owned(), value.to_owned()))
}

/// Returns the error for a malformed argument. It names the argument by position and does not quote
/// it, because it may be part of a secret.
fn invalid_pair(index: usize, word: &str) -> Failure {
    let failure = Failure::usage(format!("pair {} is not NAME=VALUE", index + 1));
    match index {
        _ if word.contains('=') => {
            failure.hint("a name has letters, digits, _, . and -, and begins with a letter or _")
        }
        0 if is_environment_name(word) => {
            failure.hint("for one environment: fleet env ENV set NAME=VALUE")
        }
        0 => failure,
        _ => failure.hint("a value with spaces needs quotes"),
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    #[test]
    fn an_invalid_pair_is_reported_only_by_position() {
        let words = ["PASSWORD=correct", "horse"].map(str::to_owned);
        let error = parse_pairs(&words).unwrap_err();
        assert_eq!(error.message, "pair 2 is not NAME=VALUE");
        assert_eq!(
            parse_pairs(&["s3/cret=".to_owned()]).unwrap_err().message,
            "pair 1 is not NAME=VALUE"
        );
        let name = parse_pairs(&["prod".to_owned()]).unwrap_err();
        assert!(name.hint.unwrap().contains("env ENV set"));
    }
}
