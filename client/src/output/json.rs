//! JSON output.

use std::fmt::Write as _;

use serde::Serialize;

use super::escape::is_reordering;

/// Returns an indented document that ends with a newline. It may be printed to a terminal, so
/// control characters in strings, and invisible characters that can change the direction or layout
/// of text, are written as JSON escapes.
pub(crate) fn to_json<T: Serialize>(value: &T) -> String {
    escape_and_terminate(serde_json::to_string_pretty(value))
}

/// Like [`to_json`], on one line.
pub(crate) fn to_json_line<T: Serialize>(value: &T) -> String {
    escape_and_terminate(serde_json::to_string(value))
}

fn escape_and_terminate(json: serde_json::Result<String>) -> String {
    // Serialising cannot fail: the values contain only strings, numbers, lists and maps with string
    // keys.
    let text = json.unwrap_or_else(|_| "null".to_owned());
    let mut out = String::with_capacity(text.len() + 1);
    for c in text.chars() {
        if c != '\n' && (c.is_control() || is_reordering(c)) {
            let _ = write!(out, "\\u{:04x}", c as u32);
        } else {
            out.push(c);
        }
    }
    out.push('\n');
    out
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    #[test]
    fn control_characters_are_escaped_and_round_trip() {
        let unsafe_text = "a\x1b[2J\u{9b}b\u{202e}c\u{7f}\n";
        let text = to_json(&unsafe_text);
        assert!(
            text.trim_end()
                .chars()
                .all(|c| !c.is_control() && c != '\u{202e}'),
            "{text}"
        );
        assert_eq!(serde_json::from_str::<String>(&text).unwrap(), unsafe_text);
    }
}
