//! Reads the log of one environment page by page. A log is a series of files, called segments. All
//! but the newest are sealed: closed, compressed and given a summary of their sources and times.

mod filter;

use std::collections::BTreeMap;
use std::io;
use std::path::PathBuf;
use std::time::Instant;

pub use self::filter::{Filter, pattern};
use crate::segment::{self, Segment, Span};
use crate::store::if_exists;
use crate::{Error, LogName, Record, Source, Store, Stream};

const PAGE_BYTES: usize = 1 << 20;
/// The estimated size of a line's labels and cursor in a page.
const LINE_OVERHEAD: usize = 256;
/// A page ends at the next segment once this many uncompressed bytes have been searched.
const PAGE_SEARCH_BYTES: usize = 64 << 20;
const MAX_GROUPS: usize = 10_000;

/// A position in a log. The default is the start.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Cursor {
    pub segment: u64,
    /// The offset of a record in the uncompressed segment, so it stays valid when the segment is
    /// sealed.
    pub offset: u32,
    /// Lines of that record before the position.
    pub line: u32,
}

impl Cursor {
    fn start_of(segment: u64) -> Self {
        Self {
            segment,
            ..Self::default()
        }
    }

    fn forward(self, bytes: usize, line: u32) -> Self {
        Self {
            segment: self.segment,
            offset: self.offset + bytes as u32,
            line,
        }
    }

    /// The position after `records`, which start at this position in `segment`.
    fn after(self, segment: &Segment, records: &[u8]) -> Self {
        if segment.sealed.is_some() {
            return Self::start_of(segment.number + 1);
        }
        let last = Record::decode_all(records).last();
        last.map_or(self, |(offset, record)| {
            self.forward(offset + record.size(), 0)
        })
    }
}

#[derive(Clone, Copy, Debug)]
pub struct Line<'a> {
    pub time_us: u64,
    pub stream: Stream,
    pub source: Source<'a>,
    pub text: &'a [u8],
    /// The position after the line.
    pub cursor: Cursor,
}

#[derive(Clone, Copy, Debug)]
pub struct Page {
    /// Where the next page starts.
    pub cursor: Cursor,
    pub at_end: bool,
}

/// The lines of one release under one name, such as a service, `timer-NAME` or `build`. The times
/// are those of the first and last line, in microseconds since 1970.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Group {
    pub release_id: String,
    pub release_name: String,
    pub name: String,
    pub first_us: u64,
    pub last_us: u64,
}

pub struct Reader {
    dir: PathBuf,
    filter: Filter,
    bytes_read: u64,
}

impl Reader {
    #[must_use]
    pub fn new(store: &Store, name: &LogName, filter: Filter) -> Self {
        Self {
            dir: store.dir(name),
            filter,
            bytes_read: 0,
        }
    }

    /// Bytes read from files so far.
    #[must_use]
    pub fn bytes_read(&self) -> u64 {
        self.bytes_read
    }

    /// Passes one page of matching lines after `cursor` to `emit`.
    pub fn page(
        &mut self,
        mut cursor: Cursor,
        mut emit: impl FnMut(Line<'_>),
    ) -> Result<Page, Error> {
        // If the cursor is in the unsealed segment, no later one exists, so skip the listing.
        let open = Segment::unsealed(cursor.segment);
        let mut segments = match open.path(&self.dir).exists() {
            true => vec![open],
            false => segment::list_consistently(&self.dir)?,
        };
        segments.retain(|segment| segment.number >= cursor.segment);
        let partial_page = |cursor| {
            Ok(Page {
                cursor,
                at_end: false,
            })
        };
        let (mut size, mut searched) = (0, 0);
        for segment in segments {
            if searched >= PAGE_SEARCH_BYTES {
                return partial_page(cursor);
            }
            cursor = cursor.max(Cursor::start_of(segment.number));
            let records = self.load(&segment, cursor.offset, &mut emit)?;
            for line in self.matches(&records, cursor) {
                emit(line);
                size += line.text.len() + LINE_OVERHEAD;
                if size >= PAGE_BYTES {
                    return partial_page(line.cursor);
                }
            }
            searched += records.len();
            cursor = cursor.after(&segment, &records);
        }
        Ok(Page {
            cursor,
            at_end: true,
        })
    }

    /// The position before the last `lines` matching lines.
    pub fn tail(&mut self, mut lines: usize, deadline: Instant) -> Result<Cursor, Error> {
        let mut found = None;
        for segment in segment::list_consistently(&self.dir)?.iter().rev() {
            if Instant::now() >= deadline {
                return Err(Error::Timeout);
            }
            let start = Cursor::start_of(segment.number);
            let records = self.load(segment, 0, |_| {})?;
            let found = found.get_or_insert_with(|| start.after(segment, &records));
            let count = self.matches(&records, start).count();
            let taken = count.min(lines);
            if taken > 0
                && let Some(first) = self.matches(&records, start).nth(count - taken)
            {
                *found = first.cursor;
                // The cursor of a line is the position after it, so step back over the line.
                found.line -= 1;
            }
            lines -= taken;
            if lines == 0 {
                break;
            }
        }
        Ok(found.unwrap_or_default())
    }

    /// Returns the log groups (such as a service, a timer or the build) of the matching sources. Of
    /// a sealed segment, it reads only the summary.
    pub fn groups(&mut self) -> Result<Vec<Group>, Error> {
        let mut spans = BTreeMap::new();
        for segment in segment::list_consistently(&self.dir)?.iter().rev() {
            let summary = segment.summary(&self.dir, &mut self.bytes_read);
            for (source, span) in summary.unwrap_or_default() {
                let Some(source) = self.filter.select(&source, span) else {
                    continue;
                };
                let key = [source.release_id, source.release_name, source.group].map(str::to_owned);
                if spans.len() < MAX_GROUPS || spans.contains_key(&key) {
                    let all = spans.entry(key).or_insert(span);
                    *all = all.union(span);
                }
            }
        }
        let groups = spans
            .into_iter()
            .map(|([release_id, release_name, name], span)| Group {
                release_id,
                release_name,
                name,
                first_us: span.first.max(self.filter.since_us),
                last_us: span.last,
            });
        Ok(groups.collect())
    }

    /// The records from `offset` on; none if the time range in the file name or the summary rules
    /// out a match. If a sealed segment is damaged, `emit_notice` gets a line that says so.
    fn load(
        &mut self,
        segment: &Segment,
        offset: u32,
        emit_notice: impl FnOnce(Line<'_>),
    ) -> io::Result<Vec<u8>> {
        if let Some(sealed) = segment.sealed {
            let selected =
                |(source, span): &(String, Span)| self.filter.select(source, *span).is_some();
            let relevant = self.filter.overlaps(sealed.span)
                && segment
                    .summary(&self.dir, &mut self.bytes_read)
                    .is_none_or(|summary| summary.iter().any(selected));
            if !relevant {
                return Ok(Vec::new());
            }
        }
        match (
            segment.read(&self.dir, offset, &mut self.bytes_read),
            segment.sealed,
        ) {
            (Err(error), Some(sealed)) if error.kind() == io::ErrorKind::InvalidData => {
                let path = segment.path(&self.dir);
                emit_notice(Line {
                    time_us: sealed.span.last,
                    stream: Stream::System,
                    source: Source::default(),
                    text: format!("lines are missing: {} is damaged", path.display()).as_bytes(),
                    cursor: Cursor::start_of(segment.number + 1),
                });
                Ok(Vec::new())
            }
            (read, _) => Ok(if_exists(read)?.unwrap_or_default()),
        }
    }

    /// The matching lines after `start`, where `records` begin.
    fn matches<'a>(&'a self, records: &'a [u8], start: Cursor) -> impl Iterator<Item = Line<'a>> {
        let lines_of = move |(offset, record): (usize, Record<'a>)| {
            let source = self
                .filter
                .select(record.source, Span::at(record.time_us))?;
            Some(record.lines().zip(1..).map(move |(text, line)| Line {
                time_us: record.time_us,
                stream: record.stream,
                source,
                text,
                cursor: start.forward(offset, line),
            }))
        };
        let grep = self.filter.grep.as_ref();
        Record::decode_all(records)
            .filter_map(lines_of)
            .flatten()
            .filter(move |line| {
                line.cursor > start && grep.is_none_or(|grep| grep.is_match(line.text))
            })
    }
}
