//! Reads files of this machine without holding more than a limit in memory.

use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

use futures::stream::{self, BoxStream, StreamExt as _};

/// The maximum size of one upload message that the API accepts.
const CHUNK_BYTES: usize = 256 * 1024;

/// Reads at most one byte more than `limit`, so that the caller can detect a larger file.
pub(crate) fn read_limited(path: &Path, limit: u64) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    File::open(path)?.take(limit + 1).read_to_end(&mut bytes)?;
    Ok(bytes)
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
