//! An HTTP/1.1 client connection that the request body reader and the response writer share.
//!
//! The ingress parses and serves common requests on this connection without hyper. At the first
//! request that this fast path does not support, it hands the connection over to hyper (see
//! `server::http1`).

use std::io;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard};
use std::task::{Context, Poll, Waker, ready};

use bytes::{Bytes, BytesMut};
use tokio::io::{AsyncWrite, AsyncWriteExt as _};
use tokio_util::io::poll_read_buf;

use super::client_stream::{ClientStream, poll_read_unbuffered, tcp};
use super::write_timeout::WriteTimeout;
use crate::limit;
use crate::lock;
use crate::protocol::http1::head;

/// Both the reader and the writer hold the connection. Each locks it for a single poll.
#[derive(Debug)]
pub(crate) struct SharedConn(Mutex<ConnState>);

#[derive(Debug)]
pub(crate) struct ConnState {
    /// `None` after the connection was closed or handed over to hyper.
    stream: Option<WriteTimeout<ClientStream>>,
    /// Bytes that were read from the socket but not consumed yet.
    pub(crate) unread: BytesMut,
    /// The number of bytes of the current request body that have not been consumed.
    body_remaining: u64,
    /// Wakes a body reader that runs in another task.
    body_waker: Option<Waker>,
    /// Prevents the reader of an earlier request from reading the body of a later one.
    request_number: u64,
}

/// Reads a request body with a known length from the client connection.
#[derive(Debug)]
pub(crate) struct RequestBodyReader {
    conn: Arc<SharedConn>,
    request_number: u64,
    remaining: u64,
}

/// The connection and its unread bytes, for the handover to hyper.
pub(crate) type Handover = (WriteTimeout<ClientStream>, BytesMut);

impl RequestBodyReader {
    /// Reads the next chunk.
    pub(crate) fn poll(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<Bytes>> {
        let mut state = self.conn.state();
        if state.request_number != self.request_number {
            return Poll::Ready(Err(io::ErrorKind::ConnectionAborted.into()));
        }
        if state.unread.is_empty() {
            // Allocate slightly more than needed, because a read that fills the buffer is followed
            // by another system call.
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
        let chunk = head::take_up_to(&mut state.unread, &mut self.remaining);
        state.body_remaining = self.remaining;
        Poll::Ready(Ok(chunk))
    }

    /// Returns whether the whole body has been read from the socket.
    pub(crate) fn has_arrived(&self) -> bool {
        self.conn.state().body_received()
    }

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
        lock(&self.0)
    }

    /// Shuts down the sending side. Returns the stream, which can still be read.
    pub(crate) async fn close(&self) -> Option<WriteTimeout<ClientStream>> {
        let (mut stream, _) = self.state().take_stream()?;
        stream.shutdown().await.ok()?;
        Some(stream)
    }

    /// Shuts down the sending side, and discards input for a short time. Unread input would make
    /// the kernel reset the connection, and the client could lose the response.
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

    /// Returns whether the whole body has been read from the socket.
    pub(crate) fn body_received(&self) -> bool {
        self.unread.len() as u64 >= self.body_remaining
    }

    /// Discards the unconsumed part of the body. Returns false if some of it has not arrived.
    pub(crate) fn skip_body(&mut self) -> bool {
        let is_complete = self.body_received();
        self.end_request();
        head::take_up_to(&mut self.unread, &mut self.body_remaining);
        is_complete
    }

    /// Invalidates the current body reader and wakes it.
    fn end_request(&mut self) {
        self.request_number += 1;
        if let Some(body_waker) = self.body_waker.take() {
            body_waker.wake();
        }
    }

    /// Waits for the next request. Returns false if there will be none. With `closing`, only a
    /// request that has already begun to arrive counts.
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

    /// Returns `Ready` when the client disconnects while it waits for a response.
    pub(crate) fn poll_disconnected(&mut self, cx: &mut Context<'_>) -> Poll<io::Error> {
        // Reading cannot detect the disconnect while the next bytes belong to the body reader or to
        // a pipelined request.
        if self.body_remaining > 0 || !self.unread.is_empty() {
            let disconnected = self.stream().map_or(true, WriteTimeout::is_abandoned);
            return match disconnected {
                true => Poll::Ready(io::ErrorKind::ConnectionAborted.into()),
                false => Poll::Pending,
            };
        }
        // This is polled often and is nearly always pending, so check the socket before TLS does
        // any work.
        if let Ok(client) = self.stream()
            && tcp(&client.stream).poll_read_ready(cx).is_pending()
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

/// Writes to the client. It locks the connection only for each write, because the upstream may need
/// more of the request body before it continues the response.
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
