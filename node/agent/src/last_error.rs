//! Finds the cause of a failure in the output of a process.

use serde::Deserialize as _;

/// Returns the message of the last line that is either plain text, such as a panic message, or a
/// JSON record with level `ERROR`. Skips the `note: ` line that Rust prints after a panic.
pub(super) fn find(lines: &[String]) -> Option<String> {
    let is_error = |line: &&String| match line.starts_with('{') {
        true => line.contains(r#""level":"ERROR""#),
        false => !line.is_empty() && !line.starts_with("note: "),
    };
    let line = lines.iter().rfind(is_error)?;
    // The supervisor truncates long lines, so the line as a whole may not be valid JSON.
    let field = |key: &str| {
        let (_, value) = line.split_once(&format!("\"{key}\":"))?;
        let parsed = String::deserialize(&mut serde_json::Deserializer::from_str(value));
        Some(parsed.unwrap_or_else(|_| format!("{}...", value.trim_start_matches('"'))))
    };
    Some(match (field("message"), field("error")) {
        (Some(message), Some(error)) => format!("{message}: {error}"),
        (message, _) => message.unwrap_or_else(|| line.clone()),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_error_is_found_in_the_last_lines() {
        let info = r#"{"level":"INFO","message":"stopping"}"#;
        for (line, expected) in [
            (r#"{"level":"ERROR","message":"a \"b\""}"#, Some("a \"b\"")),
            (
                r#"{"level":"ERROR","message":"a","error":"b"}"#,
                Some("a: b"),
            ),
            (r#"{"level":"ERROR","message":"trunc"#, Some("trunc...")),
            ("index out of bounds", Some("index out of bounds")),
            (info, None),
        ] {
            let lines = [line, "note: run with RUST_BACKTRACE=1", info].map(str::to_owned);
            assert_eq!(find(&lines).as_deref(), expected);
        }
    }
}
