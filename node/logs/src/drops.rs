//! Counts dropped lines until a notice about them can be logged.

use std::collections::BTreeMap;

use crate::{Record, Stream};

/// The maximum number of counters. Lines that would need another one are added to the first, so
/// the total stays right, but not their source and reason.
const MAX_COUNTERS: usize = 1024;

/// The number of dropped lines by source and reason.
#[derive(Default)]
pub(crate) struct Drops(BTreeMap<(String, &'static str), u64>);

impl Drops {
    pub(crate) fn add(&mut self, record: &Record<'_>, reason: &'static str) {
        let lines = match record.stream {
            // If the record is itself a notice of dropped lines, carry its count over.
            Stream::System => count_in_notice(record.text).unwrap_or(1),
            _ => memchr::memchr_iter(b'\n', record.text).count() as u64 + 1,
        };
        let key = (record.source.to_owned(), reason);
        if self.0.len() < MAX_COUNTERS || self.0.contains_key(&key) {
            *self.0.entry(key).or_default() += lines;
        } else if let Some(count) = self.0.values_mut().next() {
            *count += lines;
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Passes encoded notices to `log`, and keeps the counts for which it returns false.
    pub(crate) fn report(&mut self, time_us: u64, mut log: impl FnMut(Vec<u8>) -> bool) {
        self.0.retain(|(source, reason), count| {
            let noun = if *count == 1 { "line" } else { "lines" };
            let text = format!("{count} {noun} dropped: {reason}");
            let notice = Record {
                time_us,
                stream: Stream::System,
                source,
                text: text.as_bytes(),
            };
            !log(notice.encode())
        });
    }
}

fn count_in_notice(text: &[u8]) -> Option<u64> {
    str::from_utf8(text).ok()?.split_once(' ')?.0.parse().ok()
}
