//! Reads files of this machine without holding more than a limit in memory.

use std::io::Read;
use std::path::Path;

pub(crate) use fleet_package::text::read_limited;
use futures::stream::{self, BoxStream, StreamExt as _};

use crate::failure::{Failure, Result};

/// The maximum size of one upload message that the API accepts.
const CHUNK_BYTES: usize = 256 * 1024;

/// Reads a text file of at most `limit` bytes.
pub(crate) fn read_text(path: &Path, limit: u64) -> Result<String> {
    fleet_package::text::read(path, limit).map_err(|error| Failure::unreadable(path, &error))
}

/// Streams the rest of `file`. A read error ends the stream early.
pub(crate) fn chunks(file: impl Read + Send + 'static) -> BoxStream<'static, Vec<u8>> {
    let chunks = stream::unfold(file, |mut file| async move {
        let read = tokio::task::spawn_blocking(move || {
            let mut chunk = Vec::with_capacity(CHUNK_BYTES);
            let mut limited = (&mut file).take(CHUNK_BYTES as u64);
            let read = limited.read_to_end(&mut chunk).ok()?;
            (read > 0).then_some((chunk, file))
        });
        read.await.ok()?
    });
    chunks.boxed()
}
