//! Reads the output of a build step: from the leader's memory while it runs, and afterwards from a
//! file in the blob store. Both use the same byte offsets.

use std::{
    fs::File,
    io::{Read as _, Seek as _, SeekFrom},
    sync::Arc,
};

use anyhow::anyhow;
use fleet_blobs::{receive::blocking, store};
use fleet_model::{
    State,
    build::{Blob, Build},
    ids::{BuildId, Digest},
};

use crate::{blobs::copies, context::Context};

/// The number of bytes in one read.
const CHUNK_BYTES: u64 = 64 << 10;

/// One line of a build step's output.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Line {
    /// Milliseconds since 1970, by the clock of the worker.
    pub(crate) at: u64,
    pub(crate) text: String,
    /// The offset of the next line.
    pub(crate) end: u64,
}

/// Reads the log of one build, line by line.
pub(crate) struct Reader {
    context: Arc<Context>,
    build: BuildId,
    offset: u64,
}

impl Reader {
    pub(crate) fn new(context: Arc<Context>, build: BuildId, offset: u64) -> Self {
        Self {
            context,
            build,
            offset,
        }
    }

    /// Returns the next lines that are available. If the step has ended in `state`, an empty result
    /// means the end of the log, or a read error.
    pub(crate) async fn next(&mut self, state: &State) -> Vec<Line> {
        let stored = state.builds.get(&self.build).and_then(|b| b.log.clone());
        let (begin, data) = match stored {
            None => self
                .context
                .observations
                .read_output(&self.build, self.offset),
            Some(log) => match self.stored(state, &log).await {
                Ok(data) => (self.offset, data.into()),
                Err(error) => {
                    tracing::warn!(%error, build = %self.build, "the log of a build cannot be read");
                    return Vec::new();
                }
            },
        };
        let lines = lines(begin, &data);
        if let Some(last) = lines.last() {
            self.offset = last.end;
        }
        lines
    }

    async fn stored(&self, state: &State, log: &Blob) -> anyhow::Result<Vec<u8>> {
        if !self.context.blobs.has(&log.digest) {
            copies::fetch(&self.context, state, &log.digest)
                .await
                .map_err(|error| anyhow!("cannot copy it to this node: {error}"))?;
        }
        let (store, digest) = (self.context.blobs.clone(), log.digest.clone());
        let offset = self.offset;
        Ok(blocking(move || read(&store, &digest, offset)).await?)
    }
}

fn read(store: &fleet_blobs::Store, digest: &Digest, offset: u64) -> Result<Vec<u8>, store::Error> {
    let Some(file) = store.open_unverified(digest)? else {
        return Ok(Vec::new());
    };
    read_chunk(file, offset).map_err(|source| store::Error::Source { source })
}

fn read_chunk(mut file: File, offset: u64) -> std::io::Result<Vec<u8>> {
    file.seek(SeekFrom::Start(offset))?;
    let mut data = Vec::new();
    file.take(CHUNK_BYTES).read_to_end(&mut data)?;
    Ok(data)
}

/// Returns whether the build runs or has run on a worker, and therefore has a log.
pub(crate) fn has_log(build: &Build) -> bool {
    build.pending_step().is_some() || build.log.is_some()
}

/// Returns the complete lines of `data`, which starts at offset `begin`.
fn lines(begin: u64, data: &[u8]) -> Vec<Line> {
    let mut end = begin;
    let raw_lines = data.split_inclusive(|byte| *byte == b'\n');
    raw_lines
        .filter_map(|raw| {
            end += raw.len() as u64;
            let raw = raw.strip_suffix(b"\n")?;
            Some(line(raw, end))
        })
        .collect()
}

/// Parses a line of the form `TIME STREAM TEXT`, where the stream is `out` or `err`.
fn line(raw: &[u8], end: u64) -> Line {
    let mut parts = raw.splitn(3, |byte| *byte == b' ');
    let time = parts
        .next()
        .map(String::from_utf8_lossy)
        .unwrap_or_default();
    let text = parts.nth(1).unwrap_or(raw);
    let at = time.parse::<jiff::Timestamp>().ok();
    let at = at.and_then(|at| u64::try_from(at.as_millisecond()).ok());
    Line {
        at: at.unwrap_or_default(),
        text: String::from_utf8_lossy(text).into_owned(),
        end,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn prefixes_are_removed_and_incomplete_lines_are_skipped() {
        let data = b"1970-01-01T00:00:01.500Z out a b\n1970-01-01T00:00:02.000Z err \nodd\n1970";
        let read = lines(10, data);
        let expected = [(1_500, "a b", 43), (2_000, "", 73), (0, "odd", 77)];
        let expected = expected.map(|(at, text, end)| Line {
            at,
            text: text.to_owned(),
            end,
        });
        assert_eq!(read, expected);
    }
}
