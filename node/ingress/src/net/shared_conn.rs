//! An HTTP/1.1 client connection that the request body reader and the response writer share.

use std::io;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Waker, ready};

use bytes::{Bytes, BytesMut};
use tokio::io::{AsyncWrite, AsyncWriteExt as _};
use tokio_util::io::poll_read_buf;

use super::client_stream::{ClientStream, poll_read_unbuffered};
use super::write_timeout::WriteTimeout;
use crate::limit;
use crate::protocol::http1::head;

/// A client's connection. The request's body is read from it by whoever sends that on, and the response
/// written to it, so both hold it; never for longer than one step.
#[derive(Debug)]
pub(crate) struct SharedConn(Mutex<ConnState>);

#[derive(Debug)]
pub(crate) struct ConnState {
    /// None when the engine has it.
    stream: Option<WriteTimeout<ClientStream>>,
    pub(crate) unread: BytesMut,
    /// Of the present request's body, what nobody has taken.
    body_remaining: u64,
    /// Who waits for more of that body in a task of his own.
    body_waker: Option<Waker>,
    /// Requests until now: who still holds the body of an earlier one gets nothing of a later one.
    request_number: u64,
}

/// A request's body, to be read from its client's connection.
#[derive(Debug)]
pub(crate) struct RequestBodyReader {
    conn: Arc<SharedConn>,
    request_number: u64,
    remaining: u64,
}

/// What the engine has to go on with: the connection, and bytes of a request that is not usual.
pub(crate) type Handover = (WriteTimeout<ClientStream>, BytesMut);

impl RequestBodyReader {
    /// The next piece.
    pub(crate) fn poll(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<Bytes>> {
        let mut state = self.conn.state();
        if state.request_number != self.request_number {
            return Poll::Ready(Err(io::ErrorKind::ConnectionAborted.into()));
        }
        if state.unread.is_empty() {
            // A little more than there is: a read that fills its room is followed by one in vain.
            let remaining = usize::try_from(self.remaining).unwrap_or(usize::MAX);
            let mut unread = BytesMut::with_capacity(remaining.min(limit::UPSTREAM_BUFFER) + 64);
            let read = poll_read_buf(Pin::new(state.stream()?), cx, &mut unread);
            if read.is_pending() {
                state.body_waker = Some(cx.waker().clone());
            }
            if ready!(read)? == 0 {
                return Poll::Ready(Err(io::ErrorKind::UnexpectedEof.into()));
            }
            state.unread = unread;
        }
        let piece = head::take(&mut state.unread, &mut self.remaining);
        state.body_remaining = self.remaining;
        Poll::Ready(Ok(piece))
    }

    /// Whether all of it has been read from the connection.
    pub(crate) fn has_arrived(&self) -> bool {
        self.conn.state().body_received()
    }

    /// Bytes that are still to come.
    pub(crate) fn remaining(&self) -> u64 {
        self.remaining
    }
}

impl SharedConn {
    /// `first` contains the bytes that were already read from `stream`.
    pub(crate) fn new(stream: WriteTimeout<ClientStream>, first: BytesMut) -> Arc<Self> {
        Arc::new(Self(Mutex::new(ConnState {
            stream: Some(stream),
            unread: first,
            body_remaining: 0,
            body_waker: None,
            request_number: 0,
        })))
    }

    pub(crate) fn state(&self) -> MutexGuard<'_, ConnState> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Ends a connection on which nothing is under way.
    pub(crate) async fn close(&self) -> Option<WriteTimeout<ClientStream>> {
        let (mut stream, _) = self.state().take_stream()?;
        stream.shutdown().await.ok()?;
        Some(stream)
    }

    /// Ends the connection after a response. What its client still sends is taken for a while, or the kernel
    /// would reset the connection, and the client might lose what it was told.
    pub(crate) async fn lingering_close(&self) {
        let lingering_close = async {
            if let Some(mut stream) = self.close().await {
                drop(tokio::io::copy(&mut stream, &mut tokio::io::sink()).await);
            }
        };
        drop(tokio::time::timeout(limit::LINGER_TIMEOUT, lingering_close).await);
    }
}

impl ConnState {
    /// Starts a request with a body of `length` bytes. Returns a reader unless the body is empty.
    pub(crate) fn start_request(
        &mut self,
        conn: &Arc<SharedConn>,
        length: u64,
    ) -> Option<RequestBodyReader> {
        self.request_number += 1;
        self.body_remaining = length;
        (length > 0).then(|| RequestBodyReader {
            conn: Arc::clone(conn),
            request_number: self.request_number,
            remaining: length,
        })
    }

    fn stream(&mut self) -> io::Result<&mut WriteTimeout<ClientStream>> {
        self.stream
            .as_mut()
            .ok_or_else(|| io::ErrorKind::NotConnected.into())
    }

    pub(crate) fn take_stream(&mut self) -> Option<Handover> {
        self.end_request();
        let stream = self.stream.take()?;
        Some((stream, std::mem::take(&mut self.unread)))
    }

    /// Whether all of the request was read, if not taken.
    pub(crate) fn body_received(&self) -> bool {
        self.unread.len() as u64 >= self.body_remaining
    }

    /// Passes over what nobody has taken of the request, if all of it is there.
    pub(crate) fn skip_body(&mut self) -> bool {
        let whole = self.body_received();
        self.end_request();
        head::take(&mut self.unread, &mut self.body_remaining);
        whole
    }

    /// Nobody gets any more of the present body, and who waits for it learns that.
    fn end_request(&mut self) {
        self.request_number += 1;
        if let Some(body_waker) = self.body_waker.take() {
            body_waker.wake();
        }
    }

    /// Waits for the next request; false when there will be none.
    pub(crate) fn poll_next_request(
        &mut self,
        closing: bool,
        cx: &mut Context<'_>,
    ) -> Poll<io::Result<bool>> {
        if !self.unread.is_empty() {
            return Poll::Ready(Ok(true));
        }
        if closing {
            return Poll::Ready(Ok(false));
        }
        self.unread = BytesMut::new();
        self.poll_read(cx).map_ok(|count| count > 0)
    }

    /// Ready when the client leaves although it wanted an answer.
    pub(crate) fn poll_disconnected(&mut self, cx: &mut Context<'_>) -> Poll<io::Error> {
        // Whoever sends the body on reads, and notices it, unless the frontend takes none; and what a client
        // has sent beyond his request stands before his end.
        if self.body_remaining > 0 || !self.unread.is_empty() {
            let disconnected = self.stream().map_or(true, WriteTimeout::is_abandoned);
            return match disconnected {
                true => Poll::Ready(io::ErrorKind::ConnectionAborted.into()),
                false => Poll::Pending,
            };
        }
        // Asked often, and nearly always in vain: TLS would work for it.
        if let Ok(client) = self.stream()
            && client.stream.poll_read_ready(cx).is_pending()
        {
            return Poll::Pending;
        }
        match ready!(self.poll_read(cx)) {
            Ok(0) => Poll::Ready(io::ErrorKind::ConnectionAborted.into()),
            Ok(_) => Poll::Pending,
            Err(error) => Poll::Ready(error),
        }
    }

    fn poll_read(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<usize>> {
        let Some(stream) = &mut self.stream else {
            return Poll::Ready(Err(io::ErrorKind::NotConnected.into()));
        };
        poll_read_unbuffered(stream, cx, &mut self.unread)
    }
}

/// Writes to the client, and holds the connection only for that: what is written comes from a frontend,
/// who may be waiting for more of the request.
pub(crate) struct ResponseWriter<'a>(pub(crate) &'a SharedConn);

impl AsyncWrite for ResponseWriter<'_> {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(self.0.state().stream()?).poll_write(cx, bytes)
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(self.0.state().stream()?).poll_flush(cx)
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(self.0.state().stream()?).poll_shutdown(cx)
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(self.0.state().stream()?).poll_write_vectored(cx, bytes)
    }

    fn is_write_vectored(&self) -> bool {
        true
    }
}
