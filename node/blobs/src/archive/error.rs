//! The errors of reading and unpacking an archive.

use std::{io, path::PathBuf};

use super::Format;

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("not a tar archive, nor one compressed with gzip or zstd{}", format_hint(*looks_like))]
    UnknownFormat { looks_like: Option<&'static str> },
    #[error("entry {entry:?} {refusal}")]
    Refused { entry: String, refusal: Refusal },
    #[error("the archive is truncated{}", at_entry(entry.as_deref()))]
    Truncated { entry: Option<String> },
    #[error("the archive is damaged{}: {problem}", at_entry(entry.as_deref()))]
    Malformed {
        entry: Option<String>,
        problem: &'static str,
    },
    #[error("the archive unpacks to more than {limit} bytes{}", with_entry(entry.as_deref()))]
    TooLarge { entry: Option<String>, limit: u64 },
    #[error("the archive has more than {limit} entries")]
    TooManyEntries { limit: u64 },
    #[error("the names in the archive take more than {limit} bytes")]
    NamesTooLong { limit: u64 },
    #[error("the archive unpacks to more than {limit} times its size{}", with_entry(entry.as_deref()))]
    Bomb { entry: Option<String>, limit: u64 },
    #[error("no fleet.yml or convox.yml at the root of the archive{}", manifest_hint(below.as_deref()))]
    NoManifest {
        /// The path of a manifest that is inside a single top directory instead.
        below: Option<String>,
    },
    #[error("{name} is larger than {limit} bytes")]
    ManifestTooLarge { name: String, limit: u64 },
    #[error("{name} is not a regular file")]
    ManifestNotAFile { name: String },
    #[error("{name} is not UTF-8 text")]
    ManifestNotText { name: String },
    #[error("failed to decompress {format}{}", at_entry(entry.as_deref()))]
    Decompress {
        format: Format,
        entry: Option<String>,
        source: io::Error,
    },
    #[error("cannot read the archive")]
    Read { source: io::Error },
    #[error("{} already exists", path.display())]
    Exists { path: PathBuf },
    /// Unpacking would use the disk space that is kept free for the Raft log.
    #[error(transparent)]
    ReservedSpace(fleet_images::space::Error),
    #[error("disk is full: no space left to unpack {entry:?}")]
    NoSpace { entry: String, source: io::Error },
    #[error("failed to {action} {entry:?}")]
    Write {
        action: &'static str,
        entry: String,
        source: io::Error,
    },
}

/// The reason for refusing one entry.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    #[error("has a name that begins with /")]
    Absolute,
    #[error("has .. in its name")]
    Parent,
    #[error("has a NUL byte in its name")]
    Nul,
    #[error("has an empty name")]
    Unnamed,
    #[error("has a name with a part of more than {limit} bytes")]
    LongComponent { limit: usize },
    #[error("has a name of more than {limit} bytes")]
    LongName { limit: usize },
    #[error("is more than {limit} directories deep")]
    Deep { limit: usize },
    #[error("is a link that leaves the archive, to {target:?}")]
    LinkOutsideArchive { target: String },
    #[error("is a link to {target:?}, which has .. after a name and could leave the archive")]
    LinkWithInnerParent { target: String },
    #[error("is a hard link to {target:?}, which is not an earlier regular file")]
    MissingLinkTarget { target: String },
    #[error("is below {ancestor:?}, which is not a directory")]
    BelowNonDirectory { ancestor: String },
    #[error("appears twice")]
    Duplicate,
    #[error("is a {kind}")]
    Kind { kind: &'static str },
    #[error("is a {kind} and carries data")]
    Data { kind: &'static str },
    #[error("has two sizes, {header} and {extended}")]
    TwoSizes { header: u64, extended: u64 },
    #[error("is a sparse file")]
    Sparse,
}

/// Returns an entry's name for display. Unprintable bytes are escaped.
pub(super) fn printable(name: &[u8]) -> String {
    match std::str::from_utf8(name) {
        Ok(text) if !text.chars().any(char::is_control) => text.to_owned(),
        _ => name.escape_ascii().to_string(),
    }
}

fn format_hint(looks_like: Option<&str>) -> String {
    looks_like
        .map(|kind| format!(" (it looks like {kind})"))
        .unwrap_or_default()
}

fn at_entry(entry: Option<&str>) -> String {
    entry
        .map(|entry| format!(" at entry {entry:?}"))
        .unwrap_or_default()
}

/// Names the entry at which a limit was exceeded.
fn with_entry(entry: Option<&str>) -> String {
    entry
        .map(|entry| format!(" with entry {entry:?}"))
        .unwrap_or_default()
}

fn manifest_hint(below: Option<&str>) -> String {
    below
        .map(|below| {
            let top = below.split('/').next().unwrap_or(below);
            format!("; there is {below}: pack what is inside {top} instead of {top} itself")
        })
        .unwrap_or_default()
}
