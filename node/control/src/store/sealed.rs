//! Encrypts log entries and Raft snapshots, from format level 3 on.
//!
//! Both begin with that level in plain text, so an older version reports that they are too new.

use std::{
    borrow::Cow,
    io::{self, Read, Write},
};

use bytes::Bytes;
use fleet_model::State;
use fleet_trust::{ClusterKey, SealError};

use super::codec::{self, DecodeError};

/// The version 3 in field 1, and the tag of field 5, which has the sealed envelope.
const ENTRY_PREFIX: [u8; 3] = [0x08, 3, 0x2a];
/// A record of four bytes with a header that has only the version 3. The sealed state follows.
const SNAPSHOT_PREFIX: [u8; 5] = [4, 0x0a, 2, 0x08, 3];
const ENTRY_PURPOSE: &str = "log entry";
const SNAPSHOT_PURPOSE: &str = "raft snapshot";

pub(crate) fn seal_entry(key: &ClusterKey, envelope: &[u8]) -> Bytes {
    let sealed = key.seal_record(ENTRY_PURPOSE, envelope);
    let mut entry = Vec::with_capacity(sealed.len() + 8);
    entry.extend_from_slice(&ENTRY_PREFIX);
    prost::encoding::encode_varint(sealed.len() as u64, &mut entry);
    entry.extend_from_slice(&sealed);
    entry.into()
}

/// Returns an entry that is not sealed as it is.
pub(super) fn open_entry<'a>(
    key: &ClusterKey,
    entry: &'a [u8],
) -> Result<Cow<'a, [u8]>, SealError> {
    let Some(mut sealed) = entry.strip_prefix(&ENTRY_PREFIX) else {
        return Ok(entry.into());
    };
    prost::decode_length_delimiter(&mut sealed).map_err(|_| SealError::Undecryptable)?;
    key.open_record(ENTRY_PURPOSE, sealed).map(Cow::Owned)
}

pub(super) fn write_state(key: &ClusterKey, state: &State, out: &mut dyn Write) -> io::Result<()> {
    // Ciphertext cannot be compressed later.
    let mut packed = zstd::Encoder::new(Vec::new(), 1)?;
    codec::write_state(state, &mut packed)?;
    let sealed = key.seal_record(SNAPSHOT_PURPOSE, &packed.finish()?);
    out.write_all(&SNAPSHOT_PREFIX)?;
    out.write_all(&sealed)
}

/// Also reads a state that is not sealed.
pub(super) fn read_state(key: &ClusterKey, input: &mut dyn Read) -> Result<State, DecodeError> {
    let mut bytes = Vec::new();
    input
        .take(SNAPSHOT_PREFIX.len() as u64)
        .read_to_end(&mut bytes)?;
    if bytes != SNAPSHOT_PREFIX {
        return codec::read_state(&mut bytes.chain(input));
    }
    bytes.clear();
    input.read_to_end(&mut bytes)?;
    bytes = key.open_record(SNAPSHOT_PURPOSE, &bytes)?;
    codec::read_state(&mut io::BufReader::new(zstd::Decoder::new(&bytes[..])?))
}
