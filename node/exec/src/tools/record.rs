//! The record format in which `fleet cp` transfers files.
//!
//! It is not tar, because tar needs the size of a file before its data, and the files of a running
//! app change. Also, a record holds a file name instead of a path, which makes it easy to keep
//! unpacked files inside the destination.

use std::io::{self, Read, Write};

use bytes::Bytes;
use fleet_proto::v1::CopyRecord;
use prost::Message as _;

const MAX_RECORD_BYTES: usize = 128 << 10;

/// Bounds the recursion and the number of open directories.
const MAX_DEPTH: usize = 128;

/// The number and the total size of the copied regular files.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Totals {
    pub files: u64,
    pub bytes: u64,
}

pub(super) fn write(output: &mut impl Write, record: &CopyRecord) -> io::Result<()> {
    let length = u32::try_from(record.encoded_len()).map_err(io::Error::other)?;
    let mut frame = length.to_be_bytes().to_vec();
    record.encode(&mut frame)?;
    output.write_all(&frame)
}

pub(super) fn read(input: &mut impl Read) -> io::Result<CopyRecord> {
    let incomplete = |error: io::Error| io::Error::new(error.kind(), "the copy is incomplete");
    let mut length = [0; 4];
    input.read_exact(&mut length).map_err(incomplete)?;
    let length = u32::from_be_bytes(length) as usize;
    if length > MAX_RECORD_BYTES {
        return Err(invalid("a record is too long"));
    }
    let mut record = vec![0; length];
    input.read_exact(&mut record).map_err(incomplete)?;
    Ok(CopyRecord::decode(Bytes::from(record))?)
}

pub(super) fn check_depth(depth: usize) -> io::Result<()> {
    if depth < MAX_DEPTH {
        return Ok(());
    }
    let message = format!("more than {MAX_DEPTH} levels of directories");
    Err(io::Error::other(message))
}

pub(super) fn invalid(problem: &str) -> io::Error {
    let message = format!("invalid copy stream: {problem}");
    io::Error::new(io::ErrorKind::InvalidData, message)
}
