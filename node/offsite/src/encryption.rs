//! Encrypts and decrypts streams with age. age blocks, so it runs on a thread that exchanges
//! pieces with the task that transfers them. The thread ends when that task is dropped.

use std::{
    io::{self, BufReader, Read, Write},
    iter, mem,
};

use bytes::Bytes;
use futures::{
    StreamExt as _,
    stream::{self, BoxStream},
};
use tokio::{runtime::Handle, sync::mpsc, task::JoinHandle};
use tokio_util::io::{StreamReader, SyncIoBridge};

use crate::{Error, RecoveryKey};

/// S3 needs at least 5 MiB in every part but the last.
const MIN_PART_BYTES: u64 = 8 << 20;
/// S3 allows 10,000 parts. The rest is for the 0.025 % that age adds.
const PLANNED_PARTS: u64 = 9_900;

/// The ciphertext of an object, in parts of equal size. At most two are in memory: the one that is
/// being uploaded, and the next.
pub(crate) struct Parts {
    parts: mpsc::Receiver<Part>,
    thread: JoinHandle<io::Result<()>>,
}

pub(crate) struct Part {
    pub(crate) bytes: Vec<u8>,
    pub(crate) is_last: bool,
}

impl Parts {
    /// `size` is the number of bytes that `plain` returns.
    pub(crate) fn encrypt(
        key: &RecoveryKey,
        mut plain: impl Read + Send + 'static,
        size: u64,
    ) -> Self {
        let (sender, parts) = mpsc::channel(1);
        let recipient = key.identity().to_public();
        let writer = PartWriter {
            sender,
            part: Vec::new(),
            part_bytes: part_bytes(size) as usize,
        };
        let thread = tokio::task::spawn_blocking(move || {
            let encryptor = age::Encryptor::with_recipients(iter::once(&recipient as _));
            let mut writer = encryptor.map_err(io::Error::other)?.wrap_output(writer)?;
            io::copy(&mut plain, &mut writer)?;
            writer.finish()?.send(true)
        });
        Self { parts, thread }
    }

    /// Must not be called after an error or the last part.
    pub(crate) async fn next(&mut self) -> Result<Part, Error> {
        if let Some(part) = self.parts.recv().await {
            return Ok(part);
        }
        let result = (&mut self.thread).await.map_err(Error::local)?;
        Err(Error::local(
            result.err().unwrap_or(io::ErrorKind::UnexpectedEof.into()),
        ))
    }
}

fn part_bytes(size: u64) -> u64 {
    size.div_ceil(PLANNED_PARTS).max(MIN_PART_BYTES)
}

struct PartWriter {
    sender: mpsc::Sender<Part>,
    part: Vec<u8>,
    part_bytes: usize,
}

impl PartWriter {
    fn send(&mut self, is_last: bool) -> io::Result<()> {
        let bytes = mem::take(&mut self.part);
        let sent = self.sender.blocking_send(Part { bytes, is_last });
        sent.map_err(|_| io::ErrorKind::BrokenPipe.into())
    }
}

impl Write for PartWriter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.part.len() == self.part_bytes {
            self.send(false)?;
            // Waits until the upload has taken that part, before a third one is allocated.
            drop(Handle::current().block_on(self.sender.reserve()));
            self.part.reserve_exact(self.part_bytes);
        }
        let taken = bytes.len().min(self.part_bytes - self.part.len());
        self.part.extend_from_slice(&bytes[..taken]);
        Ok(taken)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Starts a thread that passes the plaintext of `object` to `consume`, and returns the sender for
/// the ciphertext. Only authenticated bytes reach `consume`, and a truncated object is an error.
pub(crate) fn decrypt<T: Send + 'static>(
    key: &RecoveryKey,
    object: String,
    consume: impl FnOnce(Plaintext) -> Result<T, Error> + Send + 'static,
) -> (mpsc::Sender<Bytes>, JoinHandle<Result<T, Error>>) {
    let (sender, mut chunks) = mpsc::channel(4);
    let key = key.clone();
    let thread = tokio::task::spawn_blocking(move || {
        let chunks = stream::poll_fn(move |context| chunks.poll_recv(context));
        let ciphertext = SyncIoBridge::new(StreamReader::new(chunks.map(Ok).boxed()));
        let decryptor = age::Decryptor::new(BufReader::new(ciphertext));
        match decryptor.and_then(|it| it.decrypt(iter::once(key.identity() as _))) {
            Ok(reader) => consume(Plaintext { reader, object }),
            Err(error) => {
                let cause = error.to_string();
                Err(Error::Damaged { object, cause })
            }
        }
    });
    (sender, thread)
}

type Ciphertext = SyncIoBridge<StreamReader<BoxStream<'static, io::Result<Bytes>>, Bytes>>;

pub(crate) struct Plaintext {
    reader: age::stream::StreamReader<BufReader<Ciphertext>>,
    object: String,
}

impl Plaintext {
    pub(crate) fn damaged(&self, cause: impl ToString) -> Error {
        Error::Damaged {
            object: self.object.clone(),
            cause: cause.to_string(),
        }
    }
}

impl Read for Plaintext {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.reader.read(buffer)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_size_up_to_one_tebibyte_fits_into_the_parts_of_s3() {
        for size in [
            0,
            1 << 30,
            PLANNED_PARTS * MIN_PART_BYTES,
            500 << 30,
            1 << 40,
        ] {
            // A header, and a tag of 16 bytes for each 64 KiB.
            let encrypted = 4_096 + size + size.div_ceil(64 << 10) * 16;
            assert!(encrypted.div_ceil(part_bytes(size)) <= 10_000, "{size}");
        }
        assert_eq!(part_bytes(64 << 30), MIN_PART_BYTES);
        assert!(part_bytes(1 << 40) < 107 << 20);
    }
}
