//! Clients of HTTP/1.1, for as long as their requests are usual.
//!
//! One task carries a request from its first byte to the last of its response: it reads from the client,
//! writes to the frontend, and back. Nothing is handed over in between, and a client that does nothing
//! holds no buffer.

use std::future::poll_fn;
use std::io;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Waker, ready};

use bytes::{Bytes, BytesMut};
use http::header::{CONNECTION, CONTENT_LENGTH, DATE, TRANSFER_ENCODING};
use http::response::Parts;
use http::{Method, Request, StatusCode};
use http_body::Body as _;
use hyper::ext::ReasonPhrase;
use tokio::io::{AsyncWrite, AsyncWriteExt as _};
use tokio_util::io::poll_read_buf;

use super::date;
use super::head::{self, Length, connection_says, write_field};
use super::link::Broken;
use super::sending::{COPIED, Sending, Unsent};
use super::usual;
use crate::body::{Held, RequestBody};
use crate::caller::{Answered, Caller, Counted};
use crate::headers::number;
use crate::interim::{Interim, InterimWriter};
use crate::limits;
use crate::patient::Patient;
use crate::stream::{Stream, poll_read_fitting};

/// A client's connection. The request's body is read from it by whoever sends that on, and the response
/// written to it, so both hold it; never for longer than one step.
#[derive(Debug)]
pub(crate) struct Side(Mutex<Wire>);

#[derive(Debug)]
struct Wire {
    /// None when the engine has it.
    stream: Option<Patient<Stream>>,
    unread: BytesMut,
    /// Of the present request's body, what nobody has taken.
    owed: u64,
    /// Who waits for more of that body in a task of his own.
    taker: Option<Waker>,
    /// Requests until now: who still holds the body of an earlier one gets nothing of a later one.
    turn: u64,
}

/// A request's body, to be read from its client's connection.
#[derive(Debug)]
pub(crate) struct Owed {
    side: Arc<Side>,
    turn: u64,
    left: u64,
}

/// What the engine has to go on with: the connection, and bytes of a request that is not usual.
pub(crate) type Rest = (Patient<Stream>, BytesMut);

/// Serves requests until the client leaves, or sends one that is not usual.
pub(crate) async fn serve(
    stream: Patient<Stream>,
    first: BytesMut,
    caller: &Caller,
) -> io::Result<Option<Rest>> {
    let wire = Wire {
        stream: Some(stream),
        unread: first,
        owed: 0,
        taker: None,
        turn: 0,
    };
    let side = Arc::new(Side(Mutex::new(wire)));
    loop {
        // Boxed: a connection that waits for its next request, as most do, has no room for the last one.
        match Box::pin(exchange(&side, caller)).await? {
            After::Another => {}
            After::Over => return Ok(None),
            After::Unusual => return Ok(side.wire().give_up()),
        }
        if !poll_fn(|cx| side.wire().poll_next(caller, cx)).await? {
            if caller.activity.is_closing() {
                Box::pin(side.close()).await;
            }
            return Ok(None);
        }
    }
}

/// What may follow an exchange.
enum After {
    Another,
    /// Nothing: the connection has ended.
    Over,
    /// There was none, for the request is not usual.
    Unusual,
}

/// Answers the request that was read.
async fn exchange(side: &Arc<Side>, caller: &Caller) -> io::Result<After> {
    let Some((mut request, last)) = read(side) else {
        return Ok(After::Unusual);
    };
    let (asked, bodiless) = (request.method().clone(), request.body().is_end_stream());
    let (mut sending, last) = {
        let (interim, mut writer) = (Interim::default(), InterimWriter::default());
        let mut answering = std::pin::pin!(caller.answer(&mut request, &interim));
        let answer = poll_fn(|cx| {
            let answer = answering.as_mut().poll(cx);
            writer.load(&interim);
            if answer.is_pending() && writer.poll(&mut Writer(side), cx)?.is_ready() {
                return side.wire().poll_gone(cx).map(Err);
            }
            answer.map(Ok)
        });
        let answer = answer.await?;
        poll_fn(|cx| writer.poll(&mut Writer(side), cx)).await?;
        // Who is answered before his request is whole is not waited for.
        begin(
            answer,
            &asked,
            last || !(bodiless || side.wire().is_whole()),
        )
    };
    let sent = poll_fn(|cx| match sending.poll(&mut Writer(side), cx) {
        Poll::Ready(sent) => Poll::Ready(sent.map_err(broken_off)),
        Poll::Pending => side.wire().poll_gone(cx).map(Err),
    });
    sent.await?;
    if last || !(bodiless || side.wire().skip()) {
        Box::pin(side.leave()).await;
        return Ok(After::Over);
    }
    Ok(After::Another)
}

/// Takes a usual request, and says whether its client wants no other after it.
fn read(side: &Arc<Side>) -> Option<(Request<RequestBody>, bool)> {
    let mut wire = side.wire();
    let usual = usual::request(&mut wire.unread)?;
    wire.turn += 1;
    wire.owed = usual.length;
    let body = (usual.length > 0).then(|| Owed {
        side: Arc::clone(side),
        turn: wire.turn,
        left: usual.length,
    });
    let body = body.map_or(RequestBody::Absent, RequestBody::owed);
    Some((usual.head.map(|()| body), usual.last))
}

/// Writes the head of a response, which its body will follow; and says whether the connection ends with it,
/// as `last` demands or the answer itself.
fn begin(answer: Answered, asked: &Method, last: bool) -> (Sending<Held<Counted>>, bool) {
    let (head, body) = answer.into_parts();
    let connection = head.headers.contains_key(CONNECTION);
    let closes = last || (connection && connection_says(&head.headers, "close"));
    let said = head.headers.get(CONTENT_LENGTH).and_then(number);
    let length = said.or_else(|| body.size_hint().exact());
    let length = length.map_or(Length::Chunked, Length::Bytes);
    let never = [StatusCode::NO_CONTENT, StatusCode::NOT_MODIFIED].contains(&head.status);
    let follows = match never || asked == Method::HEAD {
        true => Length::Bytes(0),
        false => length,
    };
    let write = |into: &mut BytesMut| {
        // What follows of a small body is written with it.
        let small = match follows {
            Length::Bytes(length) if length <= COPIED as u64 => length as usize,
            _ => 0,
        };
        into.reserve(64 * (head.headers.len() + 3) + small);
        write_status(into, &head);
        let mut dated = false;
        for (name, value) in &head.headers {
            write_field(into, name, value.as_bytes());
            dated |= name == DATE;
        }
        match length {
            _ if never || said.is_some() => {}
            // What the body would be is not known.
            Length::Bytes(0) if asked == Method::HEAD => {}
            Length::Bytes(length) => {
                write_field(into, &CONTENT_LENGTH, length.to_string().as_bytes());
            }
            _ => write_field(into, &TRANSFER_ENCODING, b"chunked"),
        }
        if last && !connection {
            write_field(into, &CONNECTION, b"close");
        }
        // A response without a date gets one from whoever passes it on (RFC 9110, 6.6.1).
        if !dated {
            date::now(|now| write_field(into, &DATE, now));
        }
        into.extend_from_slice(b"\r\n");
    };
    let mut sending = Sending::nothing();
    // Trailers are for those who asked for them, and such requests are not usual.
    sending.begin(body, follows, Vec::new(), write);
    (sending, closes)
}

/// Writes a 1xx response.
pub(crate) fn write_interim(into: &mut BytesMut, head: &Parts) {
    write_status(into, head);
    for (name, value) in &head.headers {
        write_field(into, name, value.as_bytes());
    }
    into.extend_from_slice(b"\r\n");
}

fn write_status(into: &mut BytesMut, head: &Parts) {
    let own = head.extensions.get::<ReasonPhrase>();
    let reason = match own {
        Some(own) => own.as_bytes(),
        None => head
            .status
            .canonical_reason()
            .unwrap_or_default()
            .as_bytes(),
    };
    into.extend_from_slice(b"HTTP/1.1 ");
    into.extend_from_slice(head.status.as_str().as_bytes());
    into.extend_from_slice(b" ");
    into.extend_from_slice(reason);
    into.extend_from_slice(b"\r\n");
}

fn broken_off(unsent: Unsent<Broken>) -> io::Error {
    match unsent {
        Unsent::Io(error) => error,
        Unsent::Body(error) => io::Error::other(error),
        Unsent::Length => io::Error::other("a response is not as long as it said"),
    }
}

impl Owed {
    /// The next piece.
    pub(crate) fn poll(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<Bytes>> {
        let mut wire = self.side.wire();
        if wire.turn != self.turn {
            return Poll::Ready(Err(io::ErrorKind::ConnectionAborted.into()));
        }
        if wire.unread.is_empty() {
            // A little more than there is: a read that fills its room is followed by one in vain.
            let room = usize::try_from(self.left).unwrap_or(usize::MAX);
            let mut unread = BytesMut::with_capacity(room.min(limits::FRONTEND_BUFFER) + 64);
            let read = poll_read_buf(Pin::new(wire.stream()?), cx, &mut unread);
            if read.is_pending() {
                wire.taker = Some(cx.waker().clone());
            }
            if ready!(read)? == 0 {
                return Poll::Ready(Err(io::ErrorKind::UnexpectedEof.into()));
            }
            wire.unread = unread;
        }
        let piece = head::take(&mut wire.unread, &mut self.left);
        wire.owed = self.left;
        Poll::Ready(Ok(piece))
    }

    /// Whether all of it has been read from the connection.
    pub(crate) fn has_arrived(&self) -> bool {
        self.side.wire().is_whole()
    }

    /// Bytes that are still to come.
    pub(crate) fn left(&self) -> u64 {
        self.left
    }
}

impl Side {
    fn wire(&self) -> MutexGuard<'_, Wire> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Ends a connection on which nothing is under way.
    async fn close(&self) -> Option<Patient<Stream>> {
        let (mut stream, _) = self.wire().give_up()?;
        stream.shutdown().await.ok()?;
        Some(stream)
    }

    /// Ends the connection after a response. What its client still sends is taken for a while, or the kernel
    /// would reset the connection, and the client might lose what it was told.
    async fn leave(&self) {
        let leave = async {
            if let Some(mut stream) = self.close().await {
                drop(tokio::io::copy(&mut stream, &mut tokio::io::sink()).await);
            }
        };
        drop(tokio::time::timeout(limits::FAREWELL, leave).await);
    }
}

impl Wire {
    fn stream(&mut self) -> io::Result<&mut Patient<Stream>> {
        self.stream
            .as_mut()
            .ok_or_else(|| io::ErrorKind::NotConnected.into())
    }

    fn give_up(&mut self) -> Option<Rest> {
        self.end_turn();
        let stream = self.stream.take()?;
        Some((stream, std::mem::take(&mut self.unread)))
    }

    /// Whether all of the request was read, if not taken.
    fn is_whole(&self) -> bool {
        self.unread.len() as u64 >= self.owed
    }

    /// Passes over what nobody has taken of the request, if all of it is there.
    fn skip(&mut self) -> bool {
        let whole = self.is_whole();
        self.end_turn();
        head::take(&mut self.unread, &mut self.owed);
        whole
    }

    /// Nobody gets any more of the present body, and who waits for it learns that.
    fn end_turn(&mut self) {
        self.turn += 1;
        if let Some(taker) = self.taker.take() {
            taker.wake();
        }
    }

    /// Waits for the next request; false when there will be none.
    fn poll_next(&mut self, caller: &Caller, cx: &mut Context<'_>) -> Poll<io::Result<bool>> {
        if !self.unread.is_empty() {
            return Poll::Ready(Ok(true));
        }
        if caller.activity.is_closing() {
            return Poll::Ready(Ok(false));
        }
        self.unread = BytesMut::new();
        self.poll_read(cx).map_ok(|count| count > 0)
    }

    /// Ready when the client leaves although it wanted an answer.
    fn poll_gone(&mut self, cx: &mut Context<'_>) -> Poll<io::Error> {
        // Whoever sends the body on reads, and notices it, unless the frontend takes none; and what a client
        // has sent beyond his request stands before his end.
        if self.owed > 0 || !self.unread.is_empty() {
            let gone = self.stream().map_or(true, Patient::is_deserted);
            return match gone {
                true => Poll::Ready(io::ErrorKind::ConnectionAborted.into()),
                false => Poll::Pending,
            };
        }
        // Asked often, and nearly always in vain: TLS would work for it.
        if let Ok(patient) = self.stream()
            && patient.stream.poll_stirred(cx).is_pending()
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
        poll_read_fitting(stream, cx, &mut self.unread)
    }
}

/// Writes to the client, and holds the connection only for that: what is written comes from a frontend,
/// who may be waiting for more of the request.
struct Writer<'a>(&'a Side);

impl AsyncWrite for Writer<'_> {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(self.0.wire().stream()?).poll_write(cx, bytes)
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(self.0.wire().stream()?).poll_flush(cx)
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(self.0.wire().stream()?).poll_shutdown(cx)
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(self.0.wire().stream()?).poll_write_vectored(cx, bytes)
    }

    fn is_write_vectored(&self) -> bool {
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Thousands of connections wait for their next request.
    #[test]
    fn a_connection_takes_little_room() {
        fn size<T>(_: impl FnOnce(Patient<Stream>, BytesMut, &'static Caller) -> T) -> usize {
            size_of::<T>()
        }
        let size = size(serve);
        assert!(size <= 4 << 10, "{size} bytes");
    }
}
