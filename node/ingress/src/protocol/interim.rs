//! Relays interim responses, such as 103 Early Hints, from an upstream to the client.

use std::io;
use std::pin::Pin;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, ready};

use bytes::{Buf as _, BytesMut};
use http::header::CONTENT_LENGTH;
use http::response::Parts;
use tokio::io::AsyncWrite;

use super::headers;
use super::http1::head::write_interim;
use crate::lock;

/// The interim responses that the client has yet to get. The queue is filled while a request's
/// future is polled, and emptied by the same task afterwards. It holds at most
/// `limit::MAX_INTERIM_RESPONSES` for each upstream that the request is sent to.
#[derive(Debug, Default)]
pub(crate) struct InterimQueue {
    heads: Mutex<Vec<Parts>>,
    /// Whether `heads` is not empty. Nearly all requests read only this flag, and take no lock.
    filled: AtomicBool,
}

/// Writes interim responses to an HTTP/1.1 client.
#[derive(Debug, Default)]
pub(crate) struct InterimWriter {
    unsent: BytesMut,
    unflushed: bool,
}

impl InterimQueue {
    pub(crate) fn push(&self, mut head: Parts) {
        headers::filter_for_client(&mut head.headers);
        head.headers.remove(CONTENT_LENGTH);
        let mut heads = lock(&self.heads);
        heads.push(head);
        self.filled.store(true, Ordering::Relaxed);
    }

    pub(crate) fn is_empty(&self) -> bool {
        !self.filled.load(Ordering::Relaxed)
    }

    pub(crate) fn take(&self) -> Vec<Parts> {
        if self.is_empty() {
            return Vec::new();
        }
        self.filled.store(false, Ordering::Relaxed);
        std::mem::take(&mut lock(&self.heads))
    }
}

impl InterimWriter {
    /// Takes the queued responses. Call it only between two messages.
    #[inline]
    pub(crate) fn load(&mut self, interim: &InterimQueue) {
        if interim.is_empty() {
            return;
        }
        for head in interim.take() {
            write_interim(&mut self.unsent, &head);
            self.unflushed = true;
        }
    }

    /// Returns `Ready` when all loaded responses have been sent.
    pub(crate) fn poll(
        &mut self,
        io: &mut (impl AsyncWrite + Unpin),
        cx: &mut Context<'_>,
    ) -> Poll<io::Result<()>> {
        if !self.unflushed {
            return Poll::Ready(Ok(()));
        }
        while !self.unsent.is_empty() {
            match ready!(Pin::new(&mut *io).poll_write(cx, &self.unsent))? {
                0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                written => self.unsent.advance(written),
            }
        }
        ready!(Pin::new(io).poll_flush(cx))?;
        *self = Self::default();
        Poll::Ready(Ok(()))
    }
}
