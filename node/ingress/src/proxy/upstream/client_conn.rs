//! An HTTP/1.1 connection to an upstream, on which the ingress is the client.
//!
//! No task polls an idle connection. The runtime records when it becomes readable or closes, and
//! [`ClientConn::is_idle`] checks that before reuse. The runtime's record can lag behind, so a
//! request that cannot be retried also checks the socket with a system call.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use fleet_network::Stream;
use http::header::{CONTENT_LENGTH, HOST, TRAILER, TRANSFER_ENCODING};
use http::response::Parts;
use http::{HeaderMap, HeaderName, Method, StatusCode};
use http_body::{Frame, SizeHint};
use rustix::net::sockopt;
use tokio_util::io::poll_read_buf;

use super::error::UpstreamError;
use super::request::UpstreamRequest;
use super::tcp_connect::{UpstreamSocket, transport};
use crate::body::{BodyError, RequestBody};
use crate::limit;
use crate::protocol::headers::{elements, is_allowed_trailer, parse_length};
use crate::protocol::http1::chunked::{ChunkedDecoder, Decoded};
use crate::protocol::http1::head::{self, Head, Length, MalformedResponse, write_field};
use crate::protocol::http1::message_writer::{MessageWriter, WriteError};
use crate::protocol::interim::InterimQueue;

#[derive(Debug)]
pub(crate) struct ClientConn {
    socket: UpstreamSocket,
    /// Bytes that were received but not yet parsed or passed on.
    unread: BytesMut,
    /// How many bytes of `unread` were already searched for the end of a head.
    searched: usize,
    /// The buffer size for one read.
    read_size: usize,
    method: Method,
    upload: MessageWriter<RequestBody>,
    /// Set if the request could not be sent completely. A response may still arrive.
    write_error: Option<io::Error>,
    download: Download,
    /// The number of 1xx responses to the current request.
    interim_count: u8,
    /// The connection can be reused.
    keep_alive: bool,
    /// The upstream's idle timeout, if its last response had one in `Keep-Alive`.
    pub(crate) idle_timeout: Option<Duration>,
}

/// The state of reading the response.
#[derive(Debug)]
enum Download {
    Head,
    Bytes(u64),
    Chunked(ChunkedDecoder),
    UntilClose,
    Done,
}

/// The read size doubles whenever a read fills the buffer.
const INITIAL_READ_SIZE: usize = 8 << 10;

impl ClientConn {
    pub(crate) fn new(socket: UpstreamSocket) -> Self {
        Self {
            socket,
            unread: BytesMut::new(),
            searched: 0,
            read_size: INITIAL_READ_SIZE,
            method: Method::GET,
            upload: MessageWriter::idle(),
            write_error: None,
            download: Download::Done,
            interim_count: 0,
            keep_alive: true,
            idle_timeout: None,
        }
    }

    /// Returns whether the connection is still open and has received nothing since the last
    /// response. `use_syscall` uses a system call instead of the runtime's cached readiness.
    pub(crate) fn is_idle(&self, use_syscall: bool) -> bool {
        if matches!(&self.socket, UpstreamSocket::Right(tls) if tls.has_buffered_input()) {
            return false;
        }
        transport(&self.socket).is_idle(use_syscall)
    }

    /// Starts a request. [`ClientConn::poll_head`] sends it.
    pub(crate) fn start_request(&mut self, outgoing: &UpstreamRequest<'_>, body: RequestBody) {
        self.method.clone_from(&outgoing.method);
        // `progress` tracks the request body, so it is `None` if there is none.
        let length = match &outgoing.progress {
            None => Length::Bytes(0),
            Some(_) => match outgoing.headers.get(CONTENT_LENGTH) {
                Some(length) => Length::Bytes(parse_length(length).unwrap_or(0)),
                None => Length::Chunked,
            },
        };
        let chunked = length == Length::Chunked;
        let trailers = match chunked {
            true => announced_trailers(&outgoing.headers),
            false => Vec::new(),
        };
        let write = |into: &mut BytesMut| write_head(into, outgoing, chunked);
        self.upload.start(body, length, trailers, write);
        self.download = Download::Head;
        self.interim_count = 0;
    }

    /// Sends the request and waits for the response head. Interim responses are added to `interim`.
    pub(crate) fn poll_head(
        &mut self,
        cx: &mut Context<'_>,
        interim: Option<&InterimQueue>,
    ) -> Poll<Result<Parts, UpstreamError>> {
        if !self.upload.is_done() {
            self.poll_upload(cx)?;
        }
        loop {
            let head = head::parse_response(&mut self.unread, &mut self.searched, &self.method)?;
            if let Some(head) = head {
                if self.on_head(&head)? {
                    return Poll::Ready(Ok(head.parts));
                }
                // `100 Continue` is not relayed, because the ingress answers `Expect` itself.
                if let Some(interim) = interim.filter(|_| head.parts.status != StatusCode::CONTINUE)
                {
                    interim.push(head.parts);
                }
                continue;
            }
            if self.unread.len() > limit::UPSTREAM_BUFFER {
                return Poll::Ready(Err(MalformedResponse::TooLong.into()));
            }
            if ready!(self.read(cx))? == 0 {
                return Poll::Ready(Err(self.eof_error()));
            }
        }
    }

    /// Reads the next frame of the response body, and continues to send the request meanwhile.
    pub(crate) fn poll_frame(
        &mut self,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, UpstreamError>>> {
        if !self.upload.is_done() {
            self.poll_upload(cx)?;
        }
        loop {
            let data = match &mut self.download {
                Download::Head | Download::Done => return Poll::Ready(None),
                Download::Chunked(chunks) => match chunks.next(&mut self.unread)? {
                    Decoded::Data(data) => data,
                    Decoded::Trailers(trailers) => {
                        self.download = Download::Done;
                        return Poll::Ready(Some(Ok(Frame::trailers(trailers))));
                    }
                    Decoded::Done => {
                        self.download = Download::Done;
                        return Poll::Ready(None);
                    }
                    Decoded::NeedMore if self.unread.len() > limit::UPSTREAM_BUFFER => {
                        return Poll::Ready(Some(Err(MalformedResponse::TooLong.into())));
                    }
                    Decoded::NeedMore => Bytes::new(),
                },
                Download::Bytes(remaining) => head::take_up_to(&mut self.unread, remaining),
                Download::UntilClose => self.unread.split().freeze(),
            };
            if let Download::Bytes(0) = self.download {
                self.download = Download::Done;
            }
            if !data.is_empty() {
                return Poll::Ready(Some(Ok(Frame::data(data))));
            }
            if ready!(self.read(cx))? == 0 {
                if !matches!(self.download, Download::UntilClose) {
                    return Poll::Ready(Some(Err(self.eof_error())));
                }
                self.download = Download::Done;
            }
        }
    }

    pub(crate) fn is_end_stream(&self) -> bool {
        matches!(self.download, Download::Done)
    }

    pub(crate) fn size_hint(&self) -> SizeHint {
        match self.download {
            Download::Done => SizeHint::with_exact(0),
            Download::Bytes(remaining) => SizeHint::with_exact(remaining),
            _ => SizeHint::default(),
        }
    }

    /// Returns whether the connection can carry another request. After an early or incomplete
    /// response, leftover bytes would corrupt the next exchange.
    pub(crate) fn is_reusable(&self) -> bool {
        let complete = self.is_end_stream() && self.upload.is_done() && self.write_error.is_none();
        complete && self.keep_alive && self.unread.is_empty()
    }

    /// Makes the connection fail with `TimedOut` if sent data stays unacknowledged for `timeout`.
    /// `None` restores the TCP default.
    pub(crate) fn set_tcp_user_timeout(&self, timeout: Option<Duration>) {
        let millis = timeout.map_or(0, |timeout| timeout.as_millis());
        let millis = u32::try_from(millis).unwrap_or(u32::MAX);
        if let Err(error) = sockopt::set_tcp_user_timeout(transport(&self.socket).tcp(), millis) {
            tracing::debug!(%error, "failed to set the TCP user timeout");
        }
    }

    /// Returns the bytes that have arrived together with a 101 response, and the socket for the rest.
    pub(crate) fn upgraded(&mut self) -> (&[u8], &mut UpstreamSocket) {
        (&self.unread, &mut self.socket)
    }

    /// Sends as much of the request as possible without waiting.
    fn poll_upload(&mut self, cx: &mut Context<'_>) -> Result<(), UpstreamError> {
        if self.write_error.is_some() {
            return Ok(());
        }
        match self.upload.poll(&mut self.socket, cx) {
            // An upstream that responds early may stop reading, but its response can still be read.
            Poll::Ready(Err(WriteError::Io(error))) => self.write_error = Some(error),
            Poll::Ready(Err(WriteError::Body(error))) => return Err(UpstreamError::Client(error)),
            Poll::Ready(Err(WriteError::Length)) => {
                return Err(UpstreamError::Client(BodyError::Length));
            }
            Poll::Ready(Ok(())) | Poll::Pending => {}
        }
        Ok(())
    }

    /// Processes a head. Returns false for an interim response.
    fn on_head(&mut self, head: &Head) -> Result<bool, MalformedResponse> {
        if head.parts.status == StatusCode::SWITCHING_PROTOCOLS {
            self.keep_alive = false;
        } else if head.parts.status.is_informational() {
            self.interim_count += 1;
            return match self.interim_count < limit::MAX_INTERIM_RESPONSES {
                true => Ok(false),
                false => Err(MalformedResponse::TooManyInterim),
            };
        }
        self.keep_alive &= head.keep_alive;
        self.idle_timeout = head.idle_timeout;
        if !head.keep_alive && self.method == Method::HEAD {
            self.reset_when_dropped();
        }
        self.download = match head.body {
            Length::Bytes(0) => Download::Done,
            Length::Bytes(length) => Download::Bytes(length),
            Length::Chunked => Download::Chunked(ChunkedDecoder::default()),
            Length::UntilClose => Download::UntilClose,
        };
        Ok(true)
    }

    /// Makes the connection close with a TCP reset. This avoids TIME_WAIT, which keeps a port for a
    /// minute on the side that closes first: with one connection per HEAD request, a busy upstream
    /// would exhaust the ports. No data is lost, because everything has been sent.
    fn reset_when_dropped(&self) {
        if let Stream::Tcp(tcp) = transport(&self.socket)
            && let Err(error) = sockopt::set_socket_linger(tcp, Some(Duration::ZERO))
        {
            tracing::debug!(%error, "failed to set SO_LINGER on an upstream connection");
        }
    }

    fn read(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<usize>> {
        let spare = self.unread.capacity() - self.unread.len();
        // Allocate only when little space is left, so that several small responses share one
        // buffer.
        if spare < self.read_size / 4 {
            self.unread.reserve(self.read_size);
        }
        let spare = self.unread.capacity() - self.unread.len();
        let read = ready!(poll_read_buf(
            Pin::new(&mut self.socket),
            cx,
            &mut self.unread
        ))?;
        if read == spare {
            self.read_size = (self.read_size * 2).min(limit::UPSTREAM_BUFFER);
        }
        Poll::Ready(Ok(read))
    }

    fn eof_error(&mut self) -> UpstreamError {
        self.write_error
            .take()
            .map_or(UpstreamError::Ended, UpstreamError::Io)
    }
}

fn write_head(into: &mut BytesMut, outgoing: &UpstreamRequest<'_>, chunked: bool) {
    let path = outgoing.path.path_and_query();
    let path = path.map_or("/", |path| path.as_str());
    let fields = outgoing.headers.iter();
    let fields = fields.map(|(name, value)| name.as_str().len() + value.len() + 4);
    into.reserve(fields.sum::<usize>() + outgoing.forwarded.max_len() + path.len() + 64);
    into.extend_from_slice(outgoing.method.as_str().as_bytes());
    into.extend_from_slice(b" ");
    into.extend_from_slice(path.as_bytes());
    into.extend_from_slice(b" HTTP/1.1\r\n");
    outgoing.forwarded.write(into);
    for (name, value) in &outgoing.headers {
        if name != HOST {
            write_field(into, name, value.as_bytes());
        }
    }
    if chunked {
        write_field(into, &TRANSFER_ENCODING, b"chunked");
    }
    into.extend_from_slice(b"\r\n");
}

/// Returns the trailers that the `Trailer` header announces, without the forbidden ones. Requests
/// of HTTP/1.1 clients with forbidden trailers are rejected elsewhere, but not those of HTTP/2
/// clients.
fn announced_trailers(headers: &HeaderMap) -> Vec<HeaderName> {
    elements(headers, TRAILER)
        .filter_map(|name| HeaderName::from_bytes(name).ok())
        .filter(|name| is_allowed_trailer(name.as_str()))
        .collect()
}

#[cfg(test)]
mod tests {
    use std::future::poll_fn;

    use tokio::io::AsyncWriteExt as _;
    use tokio::net::{TcpListener, TcpStream};
    use tokio::task::JoinHandle;

    use super::*;
    use crate::protocol::forwarded_headers::{Client, ForwardedHeaders};

    /// Returns a connection whose upstream sends `first`, and then `repeated` in an endless loop.
    async fn endless(
        first: &'static [u8],
        repeated: &'static [u8],
    ) -> (ClientConn, JoinHandle<io::Result<()>>) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let local = TcpStream::connect(listener.local_addr().unwrap());
        let (local, accepted) = tokio::join!(local, listener.accept());
        let (mut remote, _) = accepted.unwrap();
        let write_task = tokio::spawn(async move {
            remote.write_all(first).await?;
            loop {
                remote.write_all(&repeated.repeat(100)).await?;
            }
        });
        let local = local.unwrap();
        let client = Client::new(local.local_addr().unwrap(), 80, "http");
        let mut conn = ClientConn::new(UpstreamSocket::Left(Stream::Tcp(local)));
        let (path, host) = ("/".parse().unwrap(), "a.test".parse().unwrap());
        let outgoing = UpstreamRequest {
            method: Method::GET,
            path: &path,
            headers: HeaderMap::new(),
            forwarded: ForwardedHeaders::new(&client, &host, None),
            progress: None,
        };
        conn.start_request(&outgoing, RequestBody::Absent);
        (conn, write_task)
    }

    #[tokio::test]
    async fn endless_trailers_are_rejected() {
        let head = b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n0\r\n";
        let (mut conn, write_task) = endless(head, b"x: y\r\n").await;
        poll_fn(|cx| conn.poll_head(cx, None)).await.unwrap();
        let frame = poll_fn(|cx| conn.poll_frame(cx)).await;
        let rejected = matches!(
            frame,
            Some(Err(UpstreamError::Malformed(MalformedResponse::TooLong)))
        );
        assert!(rejected, "{frame:?}");
        assert!(conn.unread.len() <= 2 * limit::UPSTREAM_BUFFER);
        drop(conn);
        write_task.await.unwrap().unwrap_err();
    }

    #[tokio::test]
    async fn endless_interim_responses_are_rejected() {
        let (mut conn, write_task) = endless(b"", b"HTTP/1.1 100\r\n\r\n").await;
        let head = poll_fn(|cx| conn.poll_head(cx, None)).await;
        let rejected = matches!(
            head,
            Err(UpstreamError::Malformed(MalformedResponse::TooManyInterim))
        );
        assert!(rejected, "{head:?}");
        drop(conn);
        write_task.await.unwrap().unwrap_err();
    }
}
