//! The part of a request body that is on disk. The file has no name, so a crash leaves nothing
//! behind.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt as _;
use std::path::Path;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use tokio::runtime::Handle;
use tokio::task::{JoinHandle, spawn_blocking};

use crate::config::has_space;
use crate::limit::quota::Share;

/// The bytes per read from disk.
const READ_SIZE: u64 = 128 << 10;

#[derive(Debug)]
pub(crate) struct Spool {
    /// Created by the first write.
    file: Option<Arc<File>>,
    written: u64,
    read: u64,
    read_task: Option<JoinHandle<io::Result<Vec<u8>>>>,
    /// This file's part of the disk quota for request bodies.
    share: Share,
}

impl Spool {
    pub(crate) fn new(share: Share) -> Self {
        Self {
            file: None,
            written: 0,
            read: 0,
            read_task: None,
            share,
        }
    }

    /// Moves `bytes` to the end of the file. After an error, they are still in `bytes`.
    pub(crate) async fn append(&mut self, directory: &Path, bytes: &mut Vec<u8>) -> io::Result<()> {
        let (offset, length) = (self.written, bytes.len() as u64);
        if !self.share.grow_to(offset + length) {
            return Err(io::ErrorKind::QuotaExceeded.into());
        }
        let data = Bytes::from(std::mem::take(bytes));
        let (file, directory, copy) = (self.file.clone(), directory.to_owned(), data.clone());
        let written = spawn_blocking(move || {
            let file = file.map_or_else(|| tempfile::tempfile_in(directory).map(Arc::new), Ok)?;
            if !has_space(&file, length)? {
                return Err(io::ErrorKind::StorageFull.into());
            }
            file.write_all_at(&copy, offset).map(|()| file)
        });
        let written = written.await.unwrap_or_else(|error| Err(error.into()));
        self.file = Some(written.inspect_err(|_| *bytes = data.into())?);
        self.written += length;
        Ok(())
    }

    /// Bytes that were written and not yet read.
    pub(crate) fn remaining(&self) -> u64 {
        self.written - self.read
    }

    pub(crate) fn poll_read(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<Bytes>> {
        let (offset, length) = (self.read, self.remaining().min(READ_SIZE));
        let read_task = self.read_task.get_or_insert_with(|| {
            let file = self.file.clone();
            spawn_blocking(move || {
                let mut bytes = vec![0; length as usize];
                let file = file.ok_or(io::ErrorKind::UnexpectedEof)?;
                file.read_exact_at(&mut bytes, offset).map(|()| bytes)
            })
        });
        let bytes = ready!(Pin::new(read_task).poll(cx));
        self.read_task = None;
        let bytes = bytes??;
        self.read += length;
        Poll::Ready(Ok(bytes.into()))
    }
}

impl Drop for Spool {
    fn drop(&mut self) {
        // Close the file on a blocking thread, because freeing the blocks of a large file is slow.
        if let (Some(file), Ok(runtime)) = (self.file.take(), Handle::try_current()) {
            runtime.spawn_blocking(move || drop(file));
        }
    }
}
