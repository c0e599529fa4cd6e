//! A message on its way: its head, and its body as it comes.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::{Buf as _, Bytes, BytesMut};
use http::{HeaderMap, HeaderName};
use http_body::Body;
use tokio::io::AsyncWrite;

use super::head::{Length, write_field};

/// Bytes of a body that are written as part of what stands before them.
pub(super) const COPIED: usize = 2 << 10;

/// So much is gathered of pieces that are there already, before it is written.
const GATHERED: usize = 8 << 10;

/// What is still to be sent of a message.
#[derive(Debug)]
pub(super) struct Sending<B: Body> {
    /// None when nothing more is wanted of it.
    body: Option<B>,
    left: Length,
    /// Trailers that the head has announced; only those are sent.
    trailers: Vec<HeaderName>,
    /// To be written in this order: head or size of a chunk, piece of the body, what ends the piece.
    lead: BytesMut,
    piece: Bytes,
    tail: &'static [u8],
    /// Nothing will come after what is to be written.
    ended: bool,
    /// Nor this: why the message has no end.
    broken: Option<Unsent<B::Error>>,
}

/// A message that did not get to its end.
#[derive(Debug)]
pub(super) enum Unsent<E> {
    /// The connection failed.
    Io(io::Error),
    /// The body did.
    Body(E),
    /// The body is longer or shorter than the head has said.
    Length,
}

impl<B: Body<Data = Bytes> + Unpin> Sending<B> {
    /// Before the first message.
    pub(super) fn nothing() -> Self {
        Self {
            body: None,
            left: Length::Bytes(0),
            trailers: Vec::new(),
            lead: BytesMut::new(),
            piece: Bytes::new(),
            tail: b"",
            ended: true,
            broken: None,
        }
    }

    /// Begins with the next message, whose head `write` writes.
    pub(super) fn begin(
        &mut self,
        body: B,
        length: Length,
        trailers: Vec<HeaderName>,
        write: impl FnOnce(&mut BytesMut),
    ) {
        write(&mut self.lead);
        self.ended = length == Length::Bytes(0);
        (self.left, self.trailers) = (length, trailers);
        self.body = Some(body);
    }

    /// Whether all of it was sent.
    pub(super) fn is_done(&self) -> bool {
        self.ended && self.is_written()
    }

    /// Sends what can be sent now. Ready when that was the last of it.
    pub(super) fn poll(
        &mut self,
        wire: &mut (impl AsyncWrite + Unpin),
        cx: &mut Context<'_>,
    ) -> Poll<Result<(), Unsent<B::Error>>> {
        loop {
            // Before anything is written, so that the head leaves together with what there is.
            let waits = self.gather(cx).is_pending();
            while !self.is_written() {
                ready!(self.write(wire, cx)).map_err(Unsent::Io)?;
            }
            if let Some(broken) = self.broken.take() {
                return Poll::Ready(Err(broken));
            }
            if !self.ended && !waits {
                continue;
            }
            if self.ended {
                // Its source is not to wait until the last of it has left a buffer of TLS.
                self.body = None;
            }
            ready!(Pin::new(&mut *wire).poll_flush(cx)).map_err(Unsent::Io)?;
            return match waits {
                true => Poll::Pending,
                false => Poll::Ready(Ok(())),
            };
        }
    }

    /// Takes of the body what can be written at once. Pending when more depends on it.
    fn gather(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        while !self.ended
            && self.broken.is_none()
            && self.piece.is_empty()
            && self.tail.is_empty()
            && self.lead.len() < GATHERED
        {
            // What came before is written all the same.
            self.broken = ready!(self.pull(cx)).err();
        }
        Poll::Ready(())
    }

    /// Takes the next piece of the body.
    fn pull(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), Unsent<B::Error>>> {
        let frame = match &mut self.body {
            Some(body) => ready!(Pin::new(body).poll_frame(cx)),
            None => None,
        };
        let frame = frame.transpose().map_err(Unsent::Body)?;
        let done = match frame.map(http_body::Frame::into_data) {
            Some(Ok(data)) => self.piece(data),
            Some(Err(frame)) => self.end(&frame.into_trailers().unwrap_or_default()),
            None => self.end(&HeaderMap::new()),
        };
        Poll::Ready(done)
    }

    fn piece(&mut self, data: Bytes) -> Result<(), Unsent<B::Error>> {
        // Copying little is cheaper than having the kernel gather it, or than writing twice.
        let copied = data.len() <= COPIED;
        match &mut self.left {
            _ if data.is_empty() => return Ok(()),
            Length::Bytes(left) => {
                // More than was said would be read as the next message.
                *left = left.checked_sub(data.len() as u64).ok_or(Unsent::Length)?;
                self.ended = *left == 0;
            }
            Length::Chunked => {
                let size = format!("{:x}\r\n", data.len());
                self.lead.extend_from_slice(size.as_bytes());
                if copied {
                    self.lead.extend_from_slice(&data);
                    self.lead.extend_from_slice(b"\r\n");
                    return Ok(());
                }
                self.tail = b"\r\n";
            }
            Length::Rest => {}
        }
        match copied && !self.lead.is_empty() {
            true => self.lead.extend_from_slice(&data),
            false => self.piece = data,
        }
        Ok(())
    }

    fn end(&mut self, trailers: &HeaderMap) -> Result<(), Unsent<B::Error>> {
        match self.left {
            Length::Bytes(0) | Length::Rest => {}
            Length::Bytes(_) => return Err(Unsent::Length),
            Length::Chunked => {
                self.lead.extend_from_slice(b"0\r\n");
                for (name, value) in trailers {
                    if self.trailers.contains(name) {
                        write_field(&mut self.lead, name, value.as_bytes());
                    }
                }
                self.lead.extend_from_slice(b"\r\n");
            }
        }
        self.ended = true;
        Ok(())
    }

    fn is_written(&self) -> bool {
        self.lead.is_empty() && self.piece.is_empty() && self.tail.is_empty()
    }

    fn write(
        &mut self,
        wire: &mut (impl AsyncWrite + Unpin),
        cx: &mut Context<'_>,
    ) -> Poll<io::Result<()>> {
        let wire = Pin::new(wire);
        let written = match self.piece.is_empty() && self.tail.is_empty() {
            true => wire.poll_write(cx, &self.lead),
            false => {
                let parts = [&*self.lead, &*self.piece, self.tail].map(IoSlice::new);
                wire.poll_write_vectored(cx, &parts)
            }
        };
        let mut written = ready!(written)?;
        if written == 0 {
            return Poll::Ready(Err(io::ErrorKind::WriteZero.into()));
        }
        let step = written.min(self.lead.len());
        self.lead.advance(step);
        written -= step;
        let step = written.min(self.piece.len());
        self.piece.advance(step);
        self.tail = &self.tail[written - step..];
        Poll::Ready(Ok(()))
    }
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;

    use http_body::Frame;
    use http_body_util::StreamBody;
    use tokio::io::AsyncReadExt as _;

    use super::*;

    /// What arrives of a body in these pieces, with a trailer that was announced and one that was not.
    async fn sent(length: Length, pieces: &[&'static str]) -> Result<String, Unsent<Infallible>> {
        let (mut near, mut far) = tokio::io::duplex(7);
        let mut trailers = HeaderMap::new();
        trailers.insert("x-sum", "1".parse().unwrap());
        trailers.insert("x-else", "2".parse().unwrap());
        let pieces: Vec<_> = pieces
            .iter()
            .map(|piece| Bytes::from_static(piece.as_bytes()))
            .collect();
        let frames = pieces.into_iter().map(http_body::Frame::data);
        let frames = frames.chain([http_body::Frame::trailers(trailers)]);
        let body = StreamBody::new(futures::stream::iter(frames.map(Ok)));
        let mut sending = Sending::nothing();
        let announced = vec![HeaderName::from_static("x-sum")];
        sending.begin(body, length, announced, |lead| {
            lead.extend_from_slice(b"head ")
        });
        let sender = tokio::spawn(async move {
            std::future::poll_fn(|cx| sending.poll(&mut near, cx)).await?;
            assert!(sending.is_done());
            Ok(())
        });
        let mut all = String::new();
        far.read_to_string(&mut all).await.unwrap();
        sender.await.unwrap().map(|()| all)
    }

    /// Keeps what was written, write by write.
    #[derive(Default)]
    struct Writes(Vec<String>);

    impl AsyncWrite for Writes {
        fn poll_write(
            self: Pin<&mut Self>,
            _: &mut Context<'_>,
            bytes: &[u8],
        ) -> Poll<io::Result<usize>> {
            let text = String::from_utf8(bytes.to_vec()).unwrap();
            self.get_mut().0.push(text);
            Poll::Ready(Ok(bytes.len()))
        }

        fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
            Poll::Ready(Ok(()))
        }

        fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
            Poll::Ready(Ok(()))
        }
    }

    #[tokio::test]
    async fn small_pieces_that_are_there_leave_together_also_before_a_break() {
        for breaks in [false, true] {
            let data = ["one", "two"].map(|text| Ok(Frame::data(Bytes::from(text))));
            let breaks = breaks.then_some(Err("broken"));
            let broken = breaks.is_some();
            let body = StreamBody::new(futures::stream::iter(data.into_iter().chain(breaks)));
            let mut sending = Sending::nothing();
            let head = |lead: &mut BytesMut| lead.extend_from_slice(b"head ");
            sending.begin(body, Length::Chunked, Vec::new(), head);
            let mut wire = Writes::default();
            let sent = std::future::poll_fn(|cx| sending.poll(&mut wire, cx)).await;
            assert_eq!(matches!(sent, Err(Unsent::Body("broken"))), broken);
            assert_eq!(sending.is_done(), !broken);
            let end = if broken { "" } else { "0\r\n\r\n" };
            assert_eq!(wire.0, [format!("head 3\r\none\r\n3\r\ntwo\r\n{end}")]);
        }
    }

    #[tokio::test]
    async fn a_body_is_framed_as_its_head_has_said() {
        let pieces = ["hello", "", "0123456789abcdef"];
        let chunked = "head 5\r\nhello\r\n10\r\n0123456789abcdef\r\n0\r\nx-sum: 1\r\n\r\n";
        assert_eq!(sent(Length::Chunked, &pieces).await.unwrap(), chunked);
        let plain = "head hello0123456789abcdef";
        assert_eq!(sent(Length::Bytes(21), &pieces).await.unwrap(), plain);
        assert_eq!(sent(Length::Rest, &pieces).await.unwrap(), plain);
        assert_eq!(sent(Length::Bytes(0), &[]).await.unwrap(), "head ");
        for wrong in [20, 22] {
            let sent = sent(Length::Bytes(wrong), &pieces).await;
            assert!(matches!(sent, Err(Unsent::Length)), "{wrong}: {sent:?}");
        }
    }
}
