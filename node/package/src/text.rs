//! Text files and names as people write them.

/// Decodes UTF-8, or UTF-16 with a byte order mark, which Windows PowerShell writes.
#[must_use]
pub fn decode(bytes: Vec<u8>) -> Option<String> {
    let (unit, pairs): (fn([u8; 2]) -> u16, _) = match bytes.as_chunks::<2>() {
        ([[0xff, 0xfe], pairs @ ..], []) => (u16::from_le_bytes, pairs),
        ([[0xfe, 0xff], pairs @ ..], []) => (u16::from_be_bytes, pairs),
        _ => return String::from_utf8(bytes).ok(),
    };
    char::decode_utf16(pairs.iter().copied().map(unit))
        .map(Result::ok)
        .collect()
}

/// Returns whether a name can be written into a command or a Dockerfile without quotes.
#[must_use]
pub fn is_shell_safe(name: &str) -> bool {
    name.starts_with(|c: char| c.is_ascii_alphanumeric())
        && name
            .chars()
            .all(|c| c.is_ascii_alphanumeric() || "._-".contains(c))
}
