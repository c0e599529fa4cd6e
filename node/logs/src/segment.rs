//! The files of one log, called segments.
//!
//! `NUMBER.log` is the open segment: plain records. It is sealed (closed and compressed) before the
//! next one is created. `NUMBER-FIRST-LAST-SIZE.zst` is a sealed segment: a summary in a skippable
//! zstd frame, and the same records compressed. SIZE is the size of that file in bytes. FIRST and
//! LAST are the earliest and latest time of its records, so the directory listing serves as a time
//! index.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, Read as _, Seek as _, SeekFrom};
use std::path::{Path, PathBuf};

use crate::store::{if_exists, write_durably};
use crate::{MAX_RECORD, Record};

/// The size at which a segment is sealed.
pub(crate) const SEGMENT_BYTES: u64 = 4 << 20;
const MAX_BYTES: u64 = SEGMENT_BYTES + MAX_RECORD as u64;
const SKIPPABLE_FRAME: u32 = 0x184d_2a50;
const ZSTD_LEVEL: i32 = 1;

#[derive(Clone, Copy, Debug)]
pub(crate) struct Segment {
    pub(crate) number: u64,
    pub(crate) sealed: Option<Sealed>,
}

/// The time range and the compressed size of a sealed segment.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Sealed {
    pub(crate) span: Span,
    pub(crate) size: u64,
}

/// The earliest and the latest time of some records, in microseconds since the Unix epoch.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Span {
    pub(crate) first: u64,
    pub(crate) last: u64,
}

impl Span {
    pub(crate) fn at(time: u64) -> Self {
        Self {
            first: time,
            last: time,
        }
    }

    pub(crate) fn union(self, other: Self) -> Self {
        Self {
            first: self.first.min(other.first),
            last: self.last.max(other.last),
        }
    }
}

/// Each source of a segment, with the time range of its lines.
pub(crate) type Summary = Vec<(String, Span)>;

impl Segment {
    pub(crate) fn unsealed(number: u64) -> Self {
        Self {
            number,
            sealed: None,
        }
    }

    fn parse(name: &str) -> Option<Self> {
        if let Some(number) = name.strip_suffix(".log") {
            return number.parse().ok().map(Self::unsealed);
        }
        let mut fields = name.strip_suffix(".zst")?.split('-');
        let mut next = || fields.next()?.parse().ok();
        let (number, first, last, size) = (next()?, next()?, next()?, next()?);
        let span = Span { first, last };
        let sealed = Some(Sealed { span, size });
        Some(Self { number, sealed })
    }

    pub(crate) fn path(&self, dir: &Path) -> PathBuf {
        let number = self.number;
        dir.join(match self.sealed {
            None => format!("{number}.log"),
            Some(Sealed { span, size }) => {
                format!("{number}-{}-{}-{size}.zst", span.first, span.last)
            }
        })
    }

    pub(crate) fn remove(&self, dir: &Path) -> io::Result<()> {
        if_exists(fs::remove_file(self.path(dir))).map(drop)
    }

    /// Returns the uncompressed records from byte `offset` on, and adds the number of bytes read
    /// from disk to `bytes_read`. Fails with `InvalidData` if a sealed segment is damaged.
    pub(crate) fn read(
        &self,
        dir: &Path,
        offset: u32,
        bytes_read: &mut u64,
    ) -> io::Result<Vec<u8>> {
        let mut file = match File::open(self.path(dir)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound && self.sealed.is_none() => {
                let same = |other: &Self| other.number == self.number && other.sealed.is_some();
                let sealed_meanwhile = list(dir)?.into_iter().find(same).ok_or(error)?;
                return sealed_meanwhile.read(dir, offset, bytes_read);
            }
            file => file?,
        };
        let mut bytes = Vec::new();
        if self.sealed.is_none() {
            file.seek(SeekFrom::Start(offset.into()))?;
            *bytes_read += file.take(MAX_BYTES).read_to_end(&mut bytes)? as u64;
            return Ok(bytes);
        }
        *bytes_read += file.take(4 * MAX_BYTES).read_to_end(&mut bytes)? as u64;
        let mut records = zstd::bulk::decompress(&bytes, MAX_BYTES as usize)
            .map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))?;
        records.drain(..records.len().min(offset as usize));
        Ok(records)
    }

    /// `None` if the segment is deleted or damaged.
    pub(crate) fn summary(&self, dir: &Path, bytes_read: &mut u64) -> Option<Summary> {
        if self.sealed.is_none() {
            return Some(summarise(&self.read(dir, 0, bytes_read).ok()?));
        }
        let mut file = File::open(self.path(dir)).ok()?;
        let mut header = [[0; 4]; 3];
        file.read_exact(header.as_flattened_mut()).ok()?;
        let [_, length, checksum] = header.map(u32::from_le_bytes);
        let mut text = String::new();
        let mut body = file.take(length.checked_sub(4)?.into());
        *bytes_read += (size_of_val(&header) + body.read_to_string(&mut text).ok()?) as u64;
        if crc32c::crc32c(text.as_bytes()) != checksum {
            return None;
        }
        let entry = |line: &str| {
            let mut fields = line.splitn(3, ' ');
            let (first, last) = (fields.next()?.parse().ok()?, fields.next()?.parse().ok()?);
            Some((fields.next()?.to_owned(), Span { first, last }))
        };
        text.lines().map(entry).collect()
    }
}

/// The segments in order. One that is being sealed can be listed in both forms, or in neither.
pub(crate) fn list(dir: &Path) -> io::Result<Vec<Segment>> {
    let mut segments = Vec::new();
    for entry in if_exists(fs::read_dir(dir))?.into_iter().flatten() {
        segments.extend(entry?.file_name().to_str().and_then(Segment::parse));
    }
    segments.sort_by_key(|segment| segment.number);
    Ok(segments)
}

/// The segments in order, each once and without gaps, also while the writer seals one.
pub(crate) fn list_consistently(dir: &Path) -> io::Result<Vec<Segment>> {
    let mut segments = list(dir)?;
    // All segments before the newest are sealed by now, so a second listing misses none.
    let newest = segments.last().map_or(0, |segment| segment.number);
    segments.extend(list(dir)?.iter().filter(|segment| segment.number < newest));
    segments.sort_by_key(|segment| (segment.number, segment.sealed.is_none()));
    segments.dedup_by_key(|segment| segment.number);
    Ok(segments)
}

/// Writes a sealed segment and returns its size. Without a valid record, writes nothing and returns
/// 0.
pub(crate) fn write_sealed(dir: &Path, number: u64, records: &[u8]) -> io::Result<u64> {
    let summary = summarise(records);
    let Some(span) = summary.iter().map(|entry| entry.1).reduce(Span::union) else {
        return Ok(0);
    };
    let line = |(source, span): &(String, Span)| format!("{} {} {source}\n", span.first, span.last);
    let text: String = summary.iter().map(line).collect();
    let checksum = crc32c::crc32c(text.as_bytes());
    let header = [SKIPPABLE_FRAME, text.len() as u32 + 4, checksum].map(u32::to_le_bytes);
    let mut compressor = zstd::bulk::Compressor::new(ZSTD_LEVEL)?;
    compressor.include_checksum(true)?;
    let bytes = [
        header.as_flattened(),
        text.as_bytes(),
        &compressor.compress(records)?,
    ]
    .concat();
    let size = bytes.len() as u64;
    let sealed = Some(Sealed { span, size });
    // The next attempt after a crash reuses the temporary name.
    let temporary = dir.join(format!("{number}.tmp"));
    write_durably(&temporary, &Segment { number, sealed }.path(dir), &bytes)?;
    Ok(size)
}

fn summarise(records: &[u8]) -> Summary {
    let mut spans = BTreeMap::new();
    for (_, record) in Record::decode_all(records) {
        let time = Span::at(record.time_us);
        let span = spans.entry(record.source).or_insert(time);
        *span = span.union(time);
    }
    spans
        .into_iter()
        .map(|(source, span)| (source.to_owned(), span))
        .collect()
}
