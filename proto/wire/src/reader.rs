//! Splits the protobuf wire format into fields.

use crate::error::{Error, Result};

/// The payload of one occurrence of a field.
#[derive(Clone, Copy, Debug)]
pub enum Raw<'a> {
    Varint(u64),
    Fixed64(u64),
    Fixed32(u32),
    Bytes(&'a [u8]),
}

impl<'a> Raw<'a> {
    pub fn varint(self) -> Result<u64> {
        match self {
            Self::Varint(value) => Ok(value),
            _ => Err(Error::malformed("expected a varint")),
        }
    }

    pub fn fixed64(self) -> Result<u64> {
        match self {
            Self::Fixed64(value) => Ok(value),
            _ => Err(Error::malformed("expected 64 bits")),
        }
    }

    pub fn bytes(self) -> Result<&'a [u8]> {
        match self {
            Self::Bytes(bytes) => Ok(bytes),
            _ => Err(Error::malformed("expected bytes with a length")),
        }
    }

    pub fn text(self) -> Result<&'a str> {
        str::from_utf8(self.bytes()?).map_err(|_| Error::malformed("not UTF-8"))
    }

    pub fn message(self) -> Result<Fields<'a>> {
        Fields::parse(self.bytes()?)
    }
}

/// The fields of one message, in the order of the input.
#[derive(Debug)]
pub struct Fields<'a>(Vec<(u32, Raw<'a>)>);

impl<'a> Fields<'a> {
    pub(crate) fn parse(mut input: &'a [u8]) -> Result<Self> {
        let mut fields = Vec::with_capacity(input.len().min(16));
        while !input.is_empty() {
            let key = u32::try_from(varint(&mut input)?).ok();
            let key = key.filter(|key| key >> 3 != 0);
            let key = key.ok_or_else(|| Error::malformed("invalid field number"))?;
            let raw = match key & 7 {
                0 => Raw::Varint(varint(&mut input)?),
                1 => Raw::Fixed64(u64::from_le_bytes(array(&mut input)?)),
                2 => {
                    let length = usize::try_from(varint(&mut input)?).unwrap_or(usize::MAX);
                    Raw::Bytes(input.split_off(..length).ok_or_else(truncated)?)
                }
                5 => Raw::Fixed32(u32::from_le_bytes(array(&mut input)?)),
                _ => return Err(Error::malformed("invalid wire type")),
            };
            fields.push((key >> 3, raw));
        }
        Ok(Self(fields))
    }

    /// Returns all occurrences of a field.
    pub fn all(&self, number: u32) -> impl DoubleEndedIterator<Item = Raw<'a>> {
        let matching = self.0.iter().filter(move |(found, _)| *found == number);
        matching.map(|(_, raw)| *raw)
    }

    /// Returns the last occurrence of a field.
    #[must_use]
    pub fn last(&self, number: u32) -> Option<Raw<'a>> {
        self.all(number).next_back()
    }

    pub(crate) fn as_slice(&self) -> &[(u32, Raw<'a>)] {
        &self.0
    }
}

pub(crate) fn varint(input: &mut &[u8]) -> Result<u64> {
    let mut value = 0;
    for shift in (0..64).step_by(7) {
        let [byte] = array(input)?;
        if shift == 63 && byte > 1 {
            break;
        }
        value |= u64::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            return Ok(value);
        }
    }
    Err(Error::malformed("a varint exceeds 64 bits"))
}

pub(crate) fn array<const N: usize>(input: &mut &[u8]) -> Result<[u8; N]> {
    let (head, rest) = input.split_first_chunk().ok_or_else(truncated)?;
    *input = rest;
    Ok(*head)
}

fn truncated() -> Error {
    Error::malformed("truncated")
}
