//! Checks the header of a tar entry (POSIX.1-2017 ustar, and GNU variants).
//!
//! The `tar` crate accepts fields that must be refused: a number with trailing garbage, or a name
//! with bytes after its terminator.

use fleet_images::tar_header;
pub(super) use fleet_images::tar_header::BLOCK;
use tar::EntryType;

pub(super) struct Header {
    pub(super) kind: EntryType,
    pub(super) name: Vec<u8>,
    /// The target of a link.
    pub(super) link: Vec<u8>,
    /// Bytes of the body.
    pub(super) size: u64,
    pub(super) executable: bool,
    /// Seconds since 1970. An earlier time becomes 0.
    pub(super) modified: u64,
}

pub(super) fn parse(header: &tar::Header) -> Result<Header, &'static str> {
    let (block, fields) = (header.as_bytes(), header.as_old());
    number(&fields.cksum)?;
    let mut name = text(&fields.name)?;
    // GNU headers ("ustar  ") have times where ustar has the prefix of the name. Unlike the `tar`
    // crate, GNU tar ignores the version after the magic.
    let prefix = until_nul(&block[345..500]);
    if &block[257..263] == b"ustar\0" && !prefix.is_empty() {
        name = [prefix, b"/", &name].concat();
    }
    Ok(Header {
        kind: header.entry_type(),
        name,
        link: text(&fields.linkname)?,
        size: number(&fields.size)?.ok_or("a size is negative")?,
        executable: number(&fields.mode)?.unwrap_or(0) & 0o111 != 0,
        modified: number(&fields.mtime)?.unwrap_or(0),
    })
}

/// Whether a file whose first [`BLOCK`] bytes are `head` may be a tar archive.
pub(super) fn looks_like_tar(mut head: &[u8]) -> bool {
    use tar_header::{Error, Header};
    head.len() == BLOCK && !matches!(Header::read(&mut head), Err(Error::Checksum))
}

/// Returns the name of a type that an archive must not contain.
pub(super) fn unsupported(kind: EntryType) -> Option<&'static str> {
    Some(match kind.as_byte() {
        b'0' | b'1' | b'2' | b'5' => return None,
        b'3' => "character device",
        b'4' => "block device",
        b'6' => "named pipe",
        b'7' => "contiguous file",
        b'D' => "directory of an incremental dump",
        b'M' => "part of a file from another volume",
        b'V' => "volume label",
        _ => "file of unknown type",
    })
}

fn text(field: &[u8]) -> Result<Vec<u8>, &'static str> {
    let text = until_nul(field);
    if field[text.len()..].iter().any(|byte| *byte != 0) {
        return Err("a name has bytes after its end");
    }
    Ok(text.to_vec())
}

fn until_nul(field: &[u8]) -> &[u8] {
    let end = field.iter().position(|byte| *byte == 0);
    &field[..end.unwrap_or(field.len())]
}

/// Parses an octal number, or a GNU base-256 number (0x80, then big-endian bytes). Returns `None`
/// if it is negative (first byte 0xff).
fn number(field: &[u8]) -> Result<Option<u64>, &'static str> {
    match field[0] {
        0xff => Ok(None),
        0x80 => {
            let (high, low) = field[1..].split_at(field.len() - 1 - 7);
            if high.iter().any(|byte| *byte != 0) {
                return Err("a number is too large");
            }
            Ok(Some(
                low.iter().fold(0, |sum, byte| sum << 8 | u64::from(*byte)),
            ))
        }
        _ => octal(field).map(Some),
    }
}

fn octal(field: &[u8]) -> Result<u64, &'static str> {
    let blank = |byte: &u8| matches!(byte, b' ' | 0);
    let field = field.trim_ascii_start();
    let digits = field
        .iter()
        .take_while(|byte| matches!(byte, b'0'..=b'7'))
        .count();
    if !field[digits..].iter().all(blank) {
        return Err("a number is not octal");
    }
    // Twelve digits of three bits: no overflow.
    Ok(field[..digits]
        .iter()
        .fold(0, |sum, digit| sum << 3 | u64::from(digit - b'0')))
}
