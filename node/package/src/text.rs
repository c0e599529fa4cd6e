//! Text files and names as people write them.

use std::{
    fs::File,
    io::{self, Read as _},
    path::Path,
};

use fleet_manifest::text;

use crate::error::Error;

/// Reads a text file of a user. Only the error kind `NotFound` means that the file is absent.
pub fn read(path: &Path, limit: u64) -> io::Result<String> {
    let bytes = read_limited(path, limit)?;
    if bytes.len() as u64 > limit {
        return Err(io::Error::other(format!(
            "it is larger than {}",
            indicatif::HumanBytes(limit)
        )));
    }
    text::decode(&bytes).ok_or_else(|| io::Error::other("it is not text; save it as UTF-8"))
}

/// Reads at most one byte more than `limit`, so that the caller can detect a larger file.
pub fn read_limited(path: &Path, limit: u64) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    File::open(path)?.take(limit + 1).read_to_end(&mut bytes)?;
    Ok(bytes)
}

/// Decodes the content of the file `path`.
pub(crate) fn decode(path: impl AsRef<Path>, bytes: &[u8]) -> Result<String, Error> {
    text::decode(bytes).ok_or_else(|| {
        let path = path.as_ref().display();
        Error::invalid(format!("{path} is not UTF-8 text")).hint("save it as UTF-8")
    })
}

/// Returns whether a name can be written into a command or a Dockerfile without quotes.
#[must_use]
pub fn is_shell_safe(name: &str) -> bool {
    name.starts_with(|c: char| c.is_ascii_alphanumeric())
        && name
            .chars()
            .all(|c| c.is_ascii_alphanumeric() || "._-".contains(c))
}
