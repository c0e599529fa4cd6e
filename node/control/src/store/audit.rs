//! Compresses and reads the segments of the audit log.

use std::{
    io::{self, Write as _},
    sync::Arc,
};

use fleet_model::team::audit::{Log, Record, Records, SEGMENT_RECORDS, Segment};
use fleet_wire::Wire as _;

const ZSTD_LEVEL: i32 = 3;

/// Returns a segment with the oldest records of the tail.
pub(crate) fn pack(log: &Log) -> io::Result<Segment> {
    let list: Vec<_> = log.tail.values().take(SEGMENT_RECORDS).cloned().collect();
    let [first, last] = [list.first(), list.last()].map(|it| it.map_or(0, |it| it.sequence));
    let until = list.iter().map(|it| it.at).max().unwrap_or_default();
    let plain = Records { list }.encode();
    let mut encoder = zstd::Encoder::new(Vec::new(), ZSTD_LEVEL)?;
    encoder.include_checksum(true)?;
    encoder.set_pledged_src_size(Some(plain.len() as u64))?;
    encoder.write_all(&plain)?;
    let packed = encoder.finish()?.into();
    Ok(Segment {
        first,
        last,
        until,
        packed,
    })
}

/// Returns the segment or the tail that has record `sequence`, or else the next one.
pub(crate) fn around(log: &Log, sequence: u64) -> io::Result<Vec<Arc<Record>>> {
    let Some((_, segment)) = log.segments.range(sequence..).next() else {
        return Ok(log.tail.values().cloned().collect());
    };
    let plain = zstd::decode_all(&segment.packed[..])?;
    Ok(Records::decode(&plain).map_err(io::Error::other)?.list)
}
