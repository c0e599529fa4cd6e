//! Which lines a reader returns.

use std::collections::BTreeMap;

use regex::bytes::{Regex, RegexBuilder};

use crate::{Error, Source, segment::Span};

const MAX_PATTERN: usize = 1024;
const MAX_COMPILED_PATTERN: usize = 4 << 20;

/// Empty fields match everything, except `created_ms`, which must be set. Times count from the Unix
/// epoch.
#[derive(Clone, Debug, Default)]
pub struct Filter {
    /// When the environment was created. Excludes lines of an earlier one with the same name.
    pub created_ms: u64,
    /// By release id, the time before which its lines are excluded.
    pub deleted_until_us: BTreeMap<String, u64>,
    pub release_ids: Vec<String>,
    /// The log group, which names the kind of process: a service, `run`, `timer-NAME`, `build` and
    /// so on.
    pub group: String,
    pub service: String,
    /// The id of a frontend.
    pub process: Option<u64>,
    pub since_us: u64,
    /// The end of the time range, exclusive.
    pub until_us: Option<u64>,
    pub grep: Option<Regex>,
}

impl Filter {
    pub(super) fn overlaps(&self, span: Span) -> bool {
        span.last >= self.since_us && self.until_us.is_none_or(|until| span.first < until)
    }

    /// Parses `source`, the stored description of a process. Returns it if lines that the process
    /// wrote during `span` can match.
    pub(super) fn select<'a>(&self, source: &'a str, span: Span) -> Option<Source<'a>> {
        let source = Source::parse(source)?;
        // `created_ms` is 0 in the source of a process that fleet 0.1.0 started. Compare the time
        // of its lines instead.
        let same_environment = match source.created_ms {
            0 => span.last / 1000 >= self.created_ms,
            created => created == self.created_ms,
        };
        let deleted = self.deleted_until_us.get(source.release_id);
        let releases = &self.release_ids;
        let selected = same_environment
            && self.overlaps(span)
            && deleted.is_none_or(|until| span.last >= *until)
            && (releases.is_empty() || releases.iter().any(|id| id == source.release_id))
            && (self.group.is_empty() || self.group == source.group)
            && (self.service.is_empty() || self.service == source.service)
            && self.process.is_none_or(|id| id == source.process);
        selected.then_some(source)
    }
}

/// Compiles a regular expression from a user.
pub fn pattern(text: &str) -> Result<Regex, Error> {
    if text.len() > MAX_PATTERN {
        return Err(Error::Pattern(format!("longer than {MAX_PATTERN} bytes")));
    }
    RegexBuilder::new(text)
        .size_limit(MAX_COMPILED_PATTERN)
        .build()
        .map_err(|error| Error::Pattern(error.to_string()))
}
