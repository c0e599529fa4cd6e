//! Text files and names as people write them.

use std::{
    fs::File,
    io::{self, Read as _},
    path::Path,
};

/// Reads a text file of a user. Only the error kind `NotFound` means that the file is absent.
pub fn read(path: &Path, limit: u64) -> io::Result<String> {
    let bytes = read_limited(path, limit)?;
    if bytes.len() as u64 > limit {
        return Err(io::Error::other(format!(
            "it is larger than {}",
            indicatif::HumanBytes(limit)
        )));
    }
    decode(bytes).ok_or_else(|| io::Error::other("it is not text; save it as UTF-8"))
}

/// Reads at most one byte more than `limit`, so that the caller can detect a larger file.
pub fn read_limited(path: &Path, limit: u64) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    File::open(path)?.take(limit + 1).read_to_end(&mut bytes)?;
    Ok(bytes)
}

/// Like [`decode`], but replaces invalid bytes. That suffices to find ASCII in any usual encoding.
#[must_use]
pub fn decode_lossily(bytes: &[u8]) -> String {
    decode(bytes.to_vec()).unwrap_or_else(|| String::from_utf8_lossy(bytes).into_owned())
}

/// Decodes UTF-8, or UTF-16 with a byte order mark, which Windows PowerShell writes. Removes the mark.
#[must_use]
pub fn decode(bytes: Vec<u8>) -> Option<String> {
    let (unit, pairs): (fn([u8; 2]) -> u16, _) = match bytes.as_chunks::<2>() {
        ([[0xff, 0xfe], pairs @ ..], []) => (u16::from_le_bytes, pairs),
        ([[0xfe, 0xff], pairs @ ..], []) => (u16::from_be_bytes, pairs),
        _ => {
            return str::from_utf8(&bytes)
                .ok()
                .map(|it| it.trim_start_matches('\u{feff}').to_owned());
        }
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
