//! Messages on the socket of a session process. Each is a big-endian 32-bit length, then the
//! protobuf encoding.

use std::io;

use bytes::{Buf as _, BufMut as _, BytesMut};
use prost::Message;

const HEADER: usize = size_of::<u32>();
const MAX_LENGTH: usize = 2 * crate::MAX_CHUNK;

/// Appends a message to `buffer`.
pub fn encode(message: &impl Message, buffer: &mut BytesMut) {
    let body = message.encode_to_vec();
    buffer.put_u32(u32::try_from(body.len()).unwrap_or(u32::MAX));
    buffer.put_slice(&body);
}

/// Removes the first message from `buffer`, if it is complete.
pub fn decode<M: Message + Default>(buffer: &mut BytesMut) -> io::Result<Option<M>> {
    let Some(header) = buffer.first_chunk() else {
        return Ok(None);
    };
    let length = u32::from_be_bytes(*header) as usize;
    if length > MAX_LENGTH {
        return Err(io::ErrorKind::InvalidData.into());
    }
    if buffer.len() < HEADER + length {
        return Ok(None);
    }
    buffer.advance(HEADER);
    Ok(Some(M::decode(buffer.split_to(length).freeze())?))
}
