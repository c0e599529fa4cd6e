//! The replicated state as a stream of records: a header, the entries of every map, and an end
//! marker.
//!
//! Each record is prefixed with its length, a varint. Records are written one at a time, so a
//! snapshot does not need a second copy of the state. Their order is fixed, so equal states have
//! equal streams.

pub(super) mod record;

use std::io::{self, Read, Write};

use fleet_model::{State, cluster::format::FormatLevel};
use fleet_wire::Wire;
use sha2::{Digest as _, Sha256};

use self::record::Record;
use super::{DecodeError, check_format_level};

/// Twice the largest valid record, an environment with 500 variables of 64 KiB.
const MAX_RECORD: usize = 64 << 20;

/// The maximum length of a varint.
const MAX_PREFIX: usize = 10;

/// The first record with its header still encoded, so that the format version can be checked first.
#[derive(Wire)]
struct EncodedHeader {
    #[wire(1)]
    header: Option<Vec<u8>>,
}

/// Returns the hash that `cluster status` shows and that a backup records.
#[must_use]
pub fn hash(state: &State) -> [u8; 32] {
    // The backups of fleet 0.1.0 and 0.2.0 have a hash that covers the text of messages too.
    if state.format < FormatLevel(3) {
        return digest(state, Record::encode);
    }
    hash_without_text(state)
}

/// Returns a hash that is equal on all replicas at the same log index, however each of them words
/// its events, rejections and reasons.
pub(crate) fn hash_without_text(state: &State) -> [u8; 32] {
    digest(state, Record::encode_for_hash)
}

fn digest(state: &State, encode: fn(&Record) -> Vec<u8>) -> [u8; 32] {
    let mut digest = Sha256::new();
    if write_records(state, encode, &mut digest).is_err() {
        unreachable!("writing to a digest cannot fail");
    }
    digest.finalize().into()
}

pub fn write_state(state: &State, out: &mut dyn Write) -> io::Result<()> {
    write_records(state, Record::encode, out)
}

fn write_records(
    state: &State,
    encode: fn(&Record) -> Vec<u8>,
    out: &mut dyn Write,
) -> io::Result<()> {
    let mut records = 0;
    for record in record::split(state) {
        write_bytes(&encode(&record), out)?;
        records += 1;
    }
    write_delimited(&Record::End { records }, out)
}

pub(crate) fn write_delimited(message: &impl Wire, out: &mut dyn Write) -> io::Result<()> {
    write_bytes(&message.encode(), out)
}

fn write_bytes(bytes: &[u8], out: &mut dyn Write) -> io::Result<()> {
    let mut prefix = Vec::with_capacity(MAX_PREFIX);
    prost::encode_length_delimiter(bytes.len(), &mut prefix)?;
    out.write_all(&prefix)?;
    out.write_all(bytes)
}

/// Reads a state that [`write_state`] wrote. Reads nothing after the end marker.
pub fn read_state(input: &mut dyn Read) -> Result<State, DecodeError> {
    let mut next = |records| read_delimited(input)?.ok_or(DecodeError::Truncated { records });
    let first = next(0)?;
    if let Some(header) = EncodedHeader::decode(&first)?.header {
        check_format_level("a state", &header)?;
    }
    let Record::Header(header) = Record::decode(&first)? else {
        return Err(DecodeError::Order { record: 0 });
    };
    let mut state = header.into_state();
    let (mut position, mut section) = (1, 0);
    loop {
        let record = Record::decode(&next(position)?)?;
        if matches!(record, Record::End { records } if records == position) {
            return Ok(state);
        }
        let previous = std::mem::replace(&mut section, record.section());
        if section < previous || !record.add_to(&mut state) {
            return Err(DecodeError::Order { record: position });
        }
        position += 1;
    }
}

/// Returns the bytes that [`write_delimited`] wrote, or `None` if the input ends first.
pub(crate) fn read_delimited(input: &mut dyn Read) -> Result<Option<Vec<u8>>, DecodeError> {
    let mut prefix = Vec::with_capacity(MAX_PREFIX);
    while prefix.len() < MAX_PREFIX && prefix.last().is_none_or(|byte| *byte >= 0x80) {
        if input.take(1).read_to_end(&mut prefix)? == 0 {
            return Ok(None);
        }
    }
    let length = prost::decode_length_delimiter(&prefix[..]).unwrap_or(usize::MAX);
    if length > MAX_RECORD {
        return Err(fleet_wire::Error::invalid(length).in_field("length").into());
    }
    // Do not allocate `length` bytes in advance, because a damaged length can be too large.
    let mut bytes = Vec::new();
    let found = input.take(length as u64).read_to_end(&mut bytes)?;
    Ok((found == length).then_some(bytes))
}
