//! Writers that pass the bytes of a backup or an export to a function.

use std::io::{self, BufWriter, Write};

use bytes::Bytes;

const CHUNK_BYTES: usize = 256 * 1024;

pub(crate) struct Sink<F>(pub(crate) F);

impl<F: FnMut(&[u8]) -> io::Result<()>> Write for Sink<F> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0(bytes).map(|()| bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Returns a writer that calls `send` with chunks that fit into a message. `send` returns false if
/// the client has disconnected.
pub(crate) fn chunked(mut send: impl FnMut(Bytes) -> bool) -> impl Write {
    let sink = Sink(move |bytes: &[u8]| {
        for chunk in bytes.chunks(CHUNK_BYTES) {
            if !send(Bytes::copy_from_slice(chunk)) {
                return Err(io::Error::from(io::ErrorKind::BrokenPipe));
            }
        }
        Ok(())
    });
    BufWriter::with_capacity(CHUNK_BYTES, sink)
}
