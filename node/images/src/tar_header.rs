//! Reads one header of a tar, for layers, volumes, saved images and artefacts.
//!
//! `tar::Archive` does not suit untrusted input. It buffers extension headers of any size, splits PAX
//! records at newlines, which binary attributes contain, and requires padding after the last file.

use std::io::{self, Read};

use tar::EntryType;

use crate::{error::invalid, stream::read_up_to};

/// The size of a header. Content is padded to a multiple of it.
pub const BLOCK: usize = 512;

/// Allows thousands of attributes and still bounds memory.
const MAX_EXTENSION: u64 = 1 << 20;

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error("it is not a tar, or it is corrupt or truncated")]
    Checksum,
    #[error("the tar is truncated")]
    Truncated,
    #[error("a tar header contains an invalid number")]
    Number,
    #[error("a tar header is larger than {} MiB", MAX_EXTENSION >> 20)]
    TooLarge,
}

impl From<Error> for io::Error {
    fn from(error: Error) -> Self {
        match error {
            Error::Io(error) => error,
            error => invalid(error.to_string()),
        }
    }
}

pub struct Header {
    pub fields: tar::Header,
    /// The content of a header that describes later entries: a GNU long name, or PAX records.
    pub extension: Option<Vec<u8>>,
}

impl Header {
    /// Returns `None` at the end of the tar.
    pub fn read(tar: &mut impl Read) -> Result<Option<Self>, Error> {
        use EntryType::{GNULongLink, GNULongName, XGlobalHeader, XHeader};

        let block = read_up_to(&mut *tar, BLOCK)?;
        // Some tools omit the end blocks, so no bytes at all also end the tar.
        if block.iter().all(|byte| *byte == 0) {
            return Ok(None);
        }
        if block.len() < BLOCK {
            return Err(Error::Checksum);
        }
        let fields = tar::Header::from_byte_slice(&block).clone();
        let mut expected = fields.clone();
        expected.set_cksum();
        if fields.cksum().ok() != expected.cksum().ok() {
            return Err(Error::Checksum);
        }
        let extension = match fields.entry_type() {
            GNULongName | GNULongLink | XHeader | XGlobalHeader => Some(extension(tar, &fields)?),
            _ => None,
        };
        Ok(Some(Self { fields, extension }))
    }
}

fn extension(tar: &mut impl Read, fields: &tar::Header) -> Result<Vec<u8>, Error> {
    let size = number(&fields.as_old().size, fields.entry_size())?;
    if size > MAX_EXTENSION {
        return Err(Error::TooLarge);
    }
    let mut data = read_up_to(tar, size as usize + padding(size))?;
    if data.len() < size as usize {
        return Err(Error::Truncated);
    }
    data.truncate(size as usize);
    Ok(data)
}

/// The bytes between content of this size and the next header.
#[must_use]
pub fn padding(size: u64) -> usize {
    (size.wrapping_neg() % BLOCK as u64) as usize
}

/// A blank numeric field means zero.
pub(crate) fn number<T: Default>(field: &[u8], parsed: io::Result<T>) -> Result<T, Error> {
    if field.iter().all(|byte| matches!(byte, 0 | b' ')) {
        return Ok(T::default());
    }
    parsed.map_err(|_| Error::Number)
}

/// Takes one PAX record, `LENGTH KEY=VALUE\n`, from the front. The length covers the whole record.
pub fn next_record<'a>(records: &mut &'a [u8]) -> Option<(&'a [u8], &'a [u8])> {
    let (length, _) = split_once(records, b' ')?;
    let record = records.split_off(..usize::try_from(unsigned(length)?).ok()?)?;
    split_once(record.get(length.len() + 1..)?.strip_suffix(b"\n")?, b'=')
}

/// Parses decimal digits without a sign.
#[must_use]
pub fn unsigned(digits: &[u8]) -> Option<u64> {
    if digits.starts_with(b"+") {
        return None;
    }
    str::from_utf8(digits).ok()?.parse().ok()
}

pub(crate) fn split_once(bytes: &[u8], separator: u8) -> Option<(&[u8], &[u8])> {
    let at = bytes.iter().position(|byte| *byte == separator)?;
    Some((&bytes[..at], &bytes[at + 1..]))
}
