//! Tests of the log store, with real files and fixed timestamps.

mod buffering;
mod reading;
mod writing;

use std::path::PathBuf;
use std::time::{Duration, Instant};

use crate::*;

/// In microseconds.
const SECOND: u64 = 1_000_000;
/// 2020-09-13T12:26:40Z.
const START: u64 = 1_600_000_000 * SECOND;

const WEB: Source<'static> = Source {
    process: 1,
    created_ms: 5,
    app: "shop",
    environment: "prod",
    release_id: "R1",
    release_name: "8ef9d2f",
    service: "web",
    group: "web",
    step: "",
};
const BLOG: Source<'static> = Source { app: "blog", ..WEB };

fn web_log_name() -> LogName {
    WEB.log_name().unwrap()
}

/// Matches every line of `WEB`. `created_ms`, the creation time of the environment, must be equal,
/// because a filter excludes earlier environments with the same name.
fn match_all() -> Filter {
    Filter {
        created_ms: WEB.created_ms,
        ..Filter::default()
    }
}

/// Returns a line on standard output, `second` seconds after `START`.
fn record<'a>(source: &'a str, second: u64, text: &'a str) -> Record<'a> {
    Record {
        time_us: START + second * SECOND,
        stream: Stream::Out,
        source,
        text: text.as_bytes(),
    }
}

/// 50 lines of 200 bytes that begin with their number and do not compress to nothing.
fn batch(number: u64) -> String {
    let line = |n: u64| format!("{n:09} {:189x}", n.wrapping_mul(0x9e37_79b9_7f4a_7c15));
    let lines: Vec<_> = (number * 50..(number + 1) * 50).map(line).collect();
    lines.join("\n")
}

fn numbers(lines: &[String]) -> Vec<u64> {
    lines
        .iter()
        .map(|line| line[..9].parse().unwrap())
        .collect()
}

fn read_to_end_of_log(reader: &mut Reader, cursor: &mut Cursor) -> Vec<String> {
    let mut lines = Vec::new();
    loop {
        let emit = |line: Line<'_>| lines.push(String::from_utf8_lossy(line.text).into_owned());
        let page = reader.page(*cursor, emit).unwrap();
        *cursor = page.cursor;
        if page.at_end {
            return lines;
        }
    }
}

fn tail(reader: &mut Reader, lines: usize) -> Vec<String> {
    let deadline = Instant::now() + Duration::from_secs(3600);
    let mut cursor = reader.tail(lines, deadline).unwrap();
    read_to_end_of_log(reader, &mut cursor)
}

struct Fixture {
    dir: tempfile::TempDir,
    store: Store,
    writer: Writer,
    /// The free disk space that is reported to the writer.
    space: Space,
}

impl Fixture {
    fn new() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let store = Store::new(dir.path());
        Self {
            dir,
            writer: Writer::new(store.clone()),
            store,
            space: Space::Enough,
        }
    }

    fn write(&mut self, source: Source<'_>, second: u64, text: &str) {
        let bytes = record(&source.to_string(), second, text).encode();
        self.writer.append(&bytes, self.space);
    }

    /// Replaces the writer, so that the next write starts a new segment (file).
    fn restart(&mut self) {
        self.writer = Writer::new(self.store.clone());
    }

    fn set_limits(&self, keep_seconds: u64, size_bytes: u64) {
        let limits = Retention {
            keep_seconds,
            size_bytes,
        };
        self.store
            .set_retention(&[(web_log_name(), limits)].into(), START)
            .unwrap();
    }

    fn reader(&self, filter: Filter) -> Reader {
        Reader::new(&self.store, &web_log_name(), filter)
    }

    fn read(&self, filter: Filter) -> Vec<String> {
        read_to_end_of_log(&mut self.reader(filter), &mut Cursor::default())
    }

    fn files(&self, source: Source<'_>) -> Vec<PathBuf> {
        let dir = self.store.dir(&source.log_name().unwrap());
        segment::list(&dir)
            .unwrap()
            .iter()
            .map(|segment| segment.path(&dir))
            .collect()
    }

    fn size(&self) -> u64 {
        self.files(WEB)
            .iter()
            .map(|path| path.metadata().unwrap().len())
            .sum()
    }
}
