//! A connection to a frontend, and the exchange that is under way on it.
//!
//! Nobody watches a connection that rests: the runtime notes that something came over it, or that it
//! ended, and [`Link::is_silent`] asks for that before the next request. Only what may not be sent
//! twice asks the kernel itself.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use http::header::{CONTENT_LENGTH, HOST, TRAILER, TRANSFER_ENCODING};
use http::response::Parts;
use http::{HeaderMap, HeaderName, Method, StatusCode};
use http_body::{Frame, SizeHint};
use rustix::net::{RecvFlags, sockopt};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio_util::io::poll_read_buf;

use super::chunks::{Chunks, Piece};
use super::head::{self, Head, Length, Malformed, write_field};
use super::sending::{Sending, Unsent};
use crate::body::{BodyError, RequestBody};
use crate::headers::{may_trail, number};
use crate::interim::Interim;
use crate::limits;
use crate::outgoing::Outgoing;

/// A connection to a frontend that speaks HTTP/1.1.
#[derive(Debug)]
pub(crate) struct Link {
    wire: TcpStream,
    unread: BytesMut,
    /// Of `unread`, what holds no end of a head.
    searched: usize,
    /// What is read at once.
    room: usize,
    asked: Method,
    upload: Sending<RequestBody>,
    /// The request could not be sent to its end. There may be an answer all the same.
    unsent: Option<io::Error>,
    download: Download,
    /// Heads that only said that there will be a response.
    interim: u8,
    /// Another request may follow this one.
    lasts: bool,
    /// As announced with the last response.
    pub(crate) idle_timeout: Option<Duration>,
}

/// Where a response stands.
#[derive(Debug)]
enum Download {
    Head,
    Bytes(u64),
    Chunks(Chunks),
    /// To the end of the connection.
    Rest,
    Done,
}

/// Why there is no response, or not all of it.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Broken {
    #[error("the connection failed")]
    Io(#[from] io::Error),
    #[error("the connection ended before the response did")]
    Ended,
    #[error("the response is not HTTP: {0}")]
    Malformed(#[from] Malformed),
    #[error("the request's body broke off")]
    Client(#[source] BodyError),
    /// Of the engine that speaks HTTP/2.
    #[error("the stream failed")]
    Stream(#[source] hyper::Error),
}

/// What one read may take, to begin with; grows with what there is to read.
const ROOM: usize = 8 << 10;

impl Link {
    pub(crate) fn new(wire: TcpStream) -> Self {
        Self {
            wire,
            unread: BytesMut::new(),
            searched: 0,
            room: ROOM,
            asked: Method::GET,
            upload: Sending::nothing(),
            unsent: None,
            download: Download::Done,
            interim: 0,
            lasts: true,
            idle_timeout: None,
        }
    }

    /// Whether nothing came since the last response, the end included. With `surely` the kernel is asked,
    /// and not what the runtime has heard of it.
    pub(crate) fn is_silent(&self, surely: bool) -> bool {
        let mut byte = [0];
        let read = match surely {
            true => {
                let flags = RecvFlags::PEEK | RecvFlags::DONTWAIT;
                let read = rustix::net::recv(&self.wire, &mut byte[..], flags);
                read.map(|(count, _)| count).map_err(io::Error::from)
            }
            false => self.wire.try_read(&mut byte),
        };
        matches!(read, Err(error) if error.kind() == io::ErrorKind::WouldBlock)
    }

    /// Begins a request. [`Link::poll_head`] sends it.
    pub(crate) fn ask(&mut self, outgoing: &Outgoing<'_>, body: RequestBody) {
        self.asked.clone_from(&outgoing.method);
        let length = match &outgoing.progress {
            None => Length::Bytes(0),
            Some(_) => match outgoing.headers.get(CONTENT_LENGTH) {
                Some(length) => Length::Bytes(number(length).unwrap_or(0)),
                None => Length::Chunked,
            },
        };
        let chunked = length == Length::Chunked;
        let trailers = match chunked {
            true => announced(&outgoing.headers),
            false => Vec::new(),
        };
        let write = |into: &mut BytesMut| write_head(into, outgoing, chunked);
        self.upload.begin(body, length, trailers, write);
        self.download = Download::Head;
        self.interim = 0;
    }

    /// Sends, and waits for the head of the response. Interim responses are added to `interim`.
    pub(crate) fn poll_head(
        &mut self,
        cx: &mut Context<'_>,
        interim: Option<&Interim>,
    ) -> Poll<Result<Parts, Broken>> {
        if !self.upload.is_done() {
            self.push(cx)?;
        }
        loop {
            let head = head::response(&mut self.unread, &mut self.searched, &self.asked)?;
            if let Some(head) = head {
                if self.begins(&head)? {
                    return Poll::Ready(Ok(head.parts));
                }
                // The ingress answers `Expect` itself.
                if let Some(interim) = interim.filter(|_| head.parts.status != StatusCode::CONTINUE)
                {
                    interim.push(head.parts);
                }
                continue;
            }
            if self.unread.len() > limits::FRONTEND_BUFFER {
                return Poll::Ready(Err(Malformed::TooLong.into()));
            }
            if ready!(self.read(cx))? == 0 {
                return Poll::Ready(Err(self.ended()));
            }
        }
    }

    /// The next piece of the response's body; sends what is left of the request meanwhile.
    pub(crate) fn poll_frame(
        &mut self,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Broken>>> {
        if !self.upload.is_done() {
            self.push(cx)?;
        }
        loop {
            let data = match &mut self.download {
                Download::Head | Download::Done => return Poll::Ready(None),
                Download::Chunks(chunks) => match chunks.next(&mut self.unread)? {
                    Piece::Data(data) => data,
                    Piece::Trailers(trailers) => {
                        self.download = Download::Done;
                        return Poll::Ready(Some(Ok(Frame::trailers(trailers))));
                    }
                    Piece::Over => {
                        self.download = Download::Done;
                        return Poll::Ready(None);
                    }
                    Piece::Unknown if self.unread.len() > limits::FRONTEND_BUFFER => {
                        return Poll::Ready(Some(Err(Malformed::TooLong.into())));
                    }
                    Piece::Unknown => Bytes::new(),
                },
                Download::Bytes(left) => head::take(&mut self.unread, left),
                Download::Rest => self.unread.split().freeze(),
            };
            if let Download::Bytes(0) = self.download {
                self.download = Download::Done;
            }
            if !data.is_empty() {
                return Poll::Ready(Some(Ok(Frame::data(data))));
            }
            if ready!(self.read(cx))? == 0 {
                if !matches!(self.download, Download::Rest) {
                    return Poll::Ready(Some(Err(self.ended())));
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
            Download::Bytes(left) => SizeHint::with_exact(left),
            _ => SizeHint::default(),
        }
    }

    /// Whether another request may follow. After an early response, or one that is not whole, there are
    /// bytes on their way that it would meet.
    pub(crate) fn is_clean(&self) -> bool {
        let whole = self.is_end_stream() && self.upload.is_done() && self.unsent.is_none();
        whole && self.lasts && self.unread.is_empty()
    }

    /// Nothing acknowledged for so long is the connection's end, with `TimedOut`; `None` leaves it to TCP.
    pub(crate) fn bear(&self, silence: Option<Duration>) {
        let millis = silence.map_or(0, |silence| silence.as_millis());
        let millis = u32::try_from(millis).unwrap_or(u32::MAX);
        if let Err(error) = sockopt::set_tcp_user_timeout(&self.wire, millis) {
            tracing::debug!(%error, "could not limit the silence of a connection");
        }
    }

    /// Sends what can be sent now.
    fn push(&mut self, cx: &mut Context<'_>) -> Result<(), Broken> {
        if self.unsent.is_some() {
            return Ok(());
        }
        match self.upload.poll(&mut self.wire, cx) {
            // Who answers early may not read the rest. What he said is there to be read.
            Poll::Ready(Err(Unsent::Io(error))) => self.unsent = Some(error),
            Poll::Ready(Err(Unsent::Body(error))) => return Err(Broken::Client(error)),
            Poll::Ready(Err(Unsent::Length)) => return Err(Broken::Client(BodyError::Length)),
            Poll::Ready(Ok(())) | Poll::Pending => {}
        }
        Ok(())
    }

    /// Whether this head is that of the response.
    fn begins(&mut self, head: &Head) -> Result<bool, Malformed> {
        if head.parts.status == StatusCode::SWITCHING_PROTOCOLS {
            self.lasts = false;
        } else if head.parts.status.is_informational() {
            self.interim += 1;
            return match self.interim < limits::INTERIM_HEADS {
                true => Ok(false),
                false => Err(Malformed::Interim),
            };
        }
        self.lasts &= head.lasts;
        self.idle_timeout = head.idle_timeout;
        if !head.lasts && self.asked == Method::HEAD {
            self.reset_when_dropped();
        }
        self.download = match head.body {
            Length::Bytes(0) => Download::Done,
            Length::Bytes(length) => Download::Bytes(length),
            Length::Chunked => Download::Chunks(Chunks::default()),
            Length::Rest => Download::Rest,
        };
        Ok(true)
    }

    /// Nothing is left to be sent, and whoever closes first without this keeps the port for a minute: with an answer
    /// to HEAD each time, a busy frontend's would run out.
    fn reset_when_dropped(&self) {
        if let Err(error) = sockopt::set_socket_linger(&self.wire, Some(Duration::ZERO)) {
            tracing::debug!(%error, "a connection to a frontend is closed the slow way");
        }
    }

    fn read(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<usize>> {
        let spare = self.unread.capacity() - self.unread.len();
        // What is left over of a small response is enough for the next one.
        if spare < self.room / 4 {
            self.unread.reserve(self.room);
        }
        let spare = self.unread.capacity() - self.unread.len();
        let read = ready!(poll_read_buf(
            Pin::new(&mut self.wire),
            cx,
            &mut self.unread
        ))?;
        if read == spare {
            self.room = (self.room * 2).min(limits::FRONTEND_BUFFER);
        }
        Poll::Ready(Ok(read))
    }

    fn ended(&mut self) -> Broken {
        self.unsent.take().map_or(Broken::Ended, Broken::Io)
    }
}

fn write_head(into: &mut BytesMut, outgoing: &Outgoing<'_>, chunked: bool) {
    let path = outgoing.path.path_and_query();
    let path = path.map_or("/", |path| path.as_str());
    let fields = outgoing.headers.iter();
    let fields = fields.map(|(name, value)| name.as_str().len() + value.len() + 4);
    into.reserve(fields.sum::<usize>() + outgoing.forwarded.room() + path.len() + 64);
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

/// Trailers that are announced and may come. Clients of HTTP/1.1 are not let through with others; those of
/// HTTP/2 are.
fn announced(headers: &HeaderMap) -> Vec<HeaderName> {
    let lists = headers.get_all(TRAILER).iter();
    let names = lists.flat_map(|list| list.as_bytes().split(|byte| *byte == b','));
    let names = names.filter_map(|name| HeaderName::from_bytes(name.trim_ascii()).ok());
    names.filter(|name| may_trail(name.as_str())).collect()
}

/// What it carries after both sides have switched to another protocol.
impl AsyncRead for Link {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        into: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        if this.unread.is_empty() {
            return Pin::new(&mut this.wire).poll_read(cx, into);
        }
        let step = this.unread.len().min(into.remaining());
        into.put_slice(&this.unread.split_to(step));
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for Link {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.get_mut().wire).poll_write(cx, bytes)
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.get_mut().wire).poll_flush(cx)
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.get_mut().wire).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use std::future::poll_fn;

    use tokio::io::AsyncWriteExt as _;
    use tokio::net::TcpListener;
    use tokio::task::JoinHandle;

    use super::*;
    use crate::forwarded::{Client, Forwarded};

    /// A connection whose frontend says `first`, and then the same again and again for as long as it is read.
    async fn endless(
        first: &'static [u8],
        again: &'static [u8],
    ) -> (Link, JoinHandle<io::Result<()>>) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let near = TcpStream::connect(listener.local_addr().unwrap());
        let (near, accepted) = tokio::join!(near, listener.accept());
        let (mut far, _) = accepted.unwrap();
        let writing = tokio::spawn(async move {
            far.write_all(first).await?;
            loop {
                far.write_all(&again.repeat(100)).await?;
            }
        });
        let near = near.unwrap();
        let client = Client::new(near.local_addr().unwrap(), 80, "http");
        let mut link = Link::new(near);
        let (path, host) = ("/".parse().unwrap(), "a.test".parse().unwrap());
        let outgoing = Outgoing {
            method: Method::GET,
            path: &path,
            headers: HeaderMap::new(),
            forwarded: Forwarded::new(&client, &host, None),
            progress: None,
        };
        link.ask(&outgoing, RequestBody::Absent);
        (link, writing)
    }

    #[tokio::test]
    async fn trailers_without_an_end_are_not_kept() {
        let head = b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n0\r\n";
        let (mut link, writing) = endless(head, b"x: y\r\n").await;
        poll_fn(|cx| link.poll_head(cx, None)).await.unwrap();
        let frame = poll_fn(|cx| link.poll_frame(cx)).await;
        let refused = matches!(frame, Some(Err(Broken::Malformed(Malformed::TooLong))));
        assert!(refused, "{frame:?}");
        assert!(link.unread.len() <= 2 * limits::FRONTEND_BUFFER);
        drop(link);
        writing.await.unwrap().unwrap_err();
    }

    #[tokio::test]
    async fn who_only_says_that_there_will_be_a_response_is_not_heard_for_ever() {
        let (mut link, writing) = endless(b"", b"HTTP/1.1 100\r\n\r\n").await;
        let head = poll_fn(|cx| link.poll_head(cx, None)).await;
        let refused = matches!(head, Err(Broken::Malformed(Malformed::Interim)));
        assert!(refused, "{head:?}");
        drop(link);
        writing.await.unwrap().unwrap_err();
    }
}
