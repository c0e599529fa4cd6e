//! Writes an HTTP/1.1 message: the head, and then the body as it arrives.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::{Buf as _, Bytes, BytesMut};
use http::{HeaderMap, HeaderName};
use http_body::Body;
use tokio::io::AsyncWrite;

use super::head::{Length, write_field};

/// Body chunks up to this size are copied into the same buffer as the preceding bytes.
pub(crate) const MAX_COPIED: usize = 2 << 10;

/// Chunks that are ready are combined into one write up to this size.
const MAX_BATCH: usize = 8 << 10;

/// The unsent part of a message.
#[derive(Debug)]
pub(crate) struct MessageWriter<B: Body> {
    /// `None` once the body has ended.
    body: Option<B>,
    /// The framing of the body. For a known length, it counts the bytes that are still expected.
    remaining: Length,
    /// Only the trailers that the head has announced are sent.
    trailers: Vec<HeaderName>,
    /// The next write consists of `prefix` (the head or a chunk size), `data`, and `suffix` (the
    /// end of a chunk).
    prefix: BytesMut,
    data: Bytes,
    suffix: &'static [u8],
    /// The buffers contain the end of the message.
    ended: bool,
    /// The whole message has been written and flushed. Flushing matters because a TLS stream has
    /// its own buffer.
    flushed: bool,
    /// Returned once the buffers have been written.
    error: Option<WriteError<B::Error>>,
}

/// Why a message was not sent completely.
#[derive(Debug)]
pub(crate) enum WriteError<E> {
    Io(io::Error),
    /// Reading the body failed.
    Body(E),
    /// The body is longer or shorter than its declared length.
    Length,
}

impl<B: Body<Data = Bytes> + Unpin> MessageWriter<B> {
    /// Returns a writer without a message.
    pub(crate) fn idle() -> Self {
        Self {
            body: None,
            remaining: Length::Bytes(0),
            trailers: Vec::new(),
            prefix: BytesMut::new(),
            data: Bytes::new(),
            suffix: b"",
            ended: true,
            flushed: true,
            error: None,
        }
    }

    /// Starts the next message. `write` writes its head.
    pub(crate) fn start(
        &mut self,
        body: B,
        length: Length,
        trailers: Vec<HeaderName>,
        write: impl FnOnce(&mut BytesMut),
    ) {
        write(&mut self.prefix);
        self.ended = length == Length::Bytes(0);
        self.flushed = false;
        (self.remaining, self.trailers) = (length, trailers);
        self.body = Some(body);
    }

    /// Returns whether the whole message has been sent.
    pub(crate) fn is_done(&self) -> bool {
        self.flushed
    }

    /// Writes as much as possible. Returns `Ready` when the message is complete.
    pub(crate) fn poll(
        &mut self,
        io: &mut (impl AsyncWrite + Unpin),
        cx: &mut Context<'_>,
    ) -> Poll<Result<(), WriteError<B::Error>>> {
        loop {
            // Poll the body first, so that the head and the available data share one write.
            let pending = self.fill(cx).is_pending();
            while !self.is_written() {
                ready!(self.write(io, cx)).map_err(WriteError::Io)?;
            }
            if let Some(error) = self.error.take() {
                return Poll::Ready(Err(error));
            }
            if !self.ended && !pending {
                continue;
            }
            if self.ended {
                // Release the body now, so that its source does not wait for the TLS buffer to be
                // flushed.
                self.body = None;
            }
            ready!(Pin::new(&mut *io).poll_flush(cx)).map_err(WriteError::Io)?;
            self.flushed = self.ended;
            return match pending {
                true => Poll::Pending,
                false => Poll::Ready(Ok(())),
            };
        }
    }

    /// Fills the buffers from the body. Returns `Pending` if the body has no more data yet.
    fn fill(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        while !self.ended
            && self.error.is_none()
            && self.data.is_empty()
            && self.suffix.is_empty()
            && self.prefix.len() < MAX_BATCH
        {
            // The data before an error is still written.
            self.error = ready!(self.poll_body(cx)).err();
        }
        Poll::Ready(())
    }

    fn poll_body(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), WriteError<B::Error>>> {
        let frame = match &mut self.body {
            Some(body) => ready!(Pin::new(body).poll_frame(cx)),
            None => None,
        };
        let frame = frame.transpose().map_err(WriteError::Body)?;
        let done = match frame.map(http_body::Frame::into_data) {
            Some(Ok(data)) => self.push_data(data),
            Some(Err(frame)) => self.finish(&frame.into_trailers().unwrap_or_default()),
            None => self.finish(&HeaderMap::new()),
        };
        Poll::Ready(done)
    }

    fn push_data(&mut self, data: Bytes) -> Result<(), WriteError<B::Error>> {
        // Copying a small chunk is cheaper than a vectored write or a second write.
        let is_copied = data.len() <= MAX_COPIED;
        match &mut self.remaining {
            _ if data.is_empty() => return Ok(()),
            Length::Bytes(remaining) => {
                // Fail if the body is longer than declared, because the peer would read the excess
                // bytes as the next message.
                *remaining = remaining
                    .checked_sub(data.len() as u64)
                    .ok_or(WriteError::Length)?;
                self.ended = *remaining == 0;
            }
            Length::Chunked => {
                let size = format!("{:x}\r\n", data.len());
                self.prefix.extend_from_slice(size.as_bytes());
                if is_copied {
                    self.prefix.extend_from_slice(&data);
                    self.prefix.extend_from_slice(b"\r\n");
                    return Ok(());
                }
                self.suffix = b"\r\n";
            }
            Length::UntilClose => {}
        }
        match is_copied && !self.prefix.is_empty() {
            true => self.prefix.extend_from_slice(&data),
            false => self.data = data,
        }
        Ok(())
    }

    fn finish(&mut self, trailers: &HeaderMap) -> Result<(), WriteError<B::Error>> {
        match self.remaining {
            Length::Bytes(0) | Length::UntilClose => {}
            Length::Bytes(_) => return Err(WriteError::Length),
            Length::Chunked => {
                self.prefix.extend_from_slice(b"0\r\n");
                for (name, value) in trailers {
                    if self.trailers.contains(name) {
                        write_field(&mut self.prefix, name, value.as_bytes());
                    }
                }
                self.prefix.extend_from_slice(b"\r\n");
            }
        }
        self.ended = true;
        Ok(())
    }

    fn is_written(&self) -> bool {
        self.prefix.is_empty() && self.data.is_empty() && self.suffix.is_empty()
    }

    fn write(
        &mut self,
        io: &mut (impl AsyncWrite + Unpin),
        cx: &mut Context<'_>,
    ) -> Poll<io::Result<()>> {
        let io = Pin::new(io);
        let written = match self.data.is_empty() && self.suffix.is_empty() {
            true => io.poll_write(cx, &self.prefix),
            false => {
                let parts = [&*self.prefix, &*self.data, self.suffix].map(IoSlice::new);
                io.poll_write_vectored(cx, &parts)
            }
        };
        let mut written = ready!(written)?;
        if written == 0 {
            return Poll::Ready(Err(io::ErrorKind::WriteZero.into()));
        }
        let step = written.min(self.prefix.len());
        self.prefix.advance(step);
        written -= step;
        let step = written.min(self.data.len());
        self.data.advance(step);
        self.suffix = &self.suffix[written - step..];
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

    /// Returns the bytes written for a body of `chunks`, with one announced and one unannounced
    /// trailer.
    async fn written_bytes(
        length: Length,
        chunks: &[&'static str],
    ) -> Result<String, WriteError<Infallible>> {
        let (mut local, mut remote) = tokio::io::duplex(7);
        let mut trailers = HeaderMap::new();
        trailers.insert("x-sum", "1".parse().unwrap());
        trailers.insert("x-else", "2".parse().unwrap());
        let chunks: Vec<_> = chunks
            .iter()
            .map(|data| Bytes::from_static(data.as_bytes()))
            .collect();
        let frames = chunks.into_iter().map(http_body::Frame::data);
        let frames = frames.chain([http_body::Frame::trailers(trailers)]);
        let body = StreamBody::new(futures::stream::iter(frames.map(Ok)));
        let mut writer = MessageWriter::idle();
        let announced = vec![HeaderName::from_static("x-sum")];
        writer.start(body, length, announced, |prefix| {
            prefix.extend_from_slice(b"head ")
        });
        let sender = tokio::spawn(async move {
            std::future::poll_fn(|cx| writer.poll(&mut local, cx)).await?;
            assert!(writer.is_done());
            Ok(())
        });
        let mut all = String::new();
        remote.read_to_string(&mut all).await.unwrap();
        sender.await.unwrap().map(|()| all)
    }

    /// Records each write separately.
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
    async fn small_chunks_share_one_write_even_before_an_error() {
        for fails in [false, true] {
            let data = ["one", "two"].map(|text| Ok(Frame::data(Bytes::from(text))));
            let fails = fails.then_some(Err("broken"));
            let error = fails.is_some();
            let body = StreamBody::new(futures::stream::iter(data.into_iter().chain(fails)));
            let mut writer = MessageWriter::idle();
            let head = |prefix: &mut BytesMut| prefix.extend_from_slice(b"head ");
            writer.start(body, Length::Chunked, Vec::new(), head);
            let mut io = Writes::default();
            let result = std::future::poll_fn(|cx| writer.poll(&mut io, cx)).await;
            assert_eq!(matches!(result, Err(WriteError::Body("broken"))), error);
            assert_eq!(writer.is_done(), !error);
            let end = if error { "" } else { "0\r\n\r\n" };
            assert_eq!(io.0, [format!("head 3\r\none\r\n3\r\ntwo\r\n{end}")]);
        }
    }

    #[tokio::test]
    async fn a_message_is_not_done_until_the_stream_is_flushed() {
        let (local, mut remote) = tokio::io::duplex(2);
        let mut io = tokio::io::BufWriter::new(local);
        let mut writer = MessageWriter::idle();
        let body = http_body_util::Full::new(Bytes::from("abc"));
        writer.start(body, Length::Bytes(3), Vec::new(), |_| {});
        let mut cx = Context::from_waker(std::task::Waker::noop());
        assert!(writer.poll(&mut io, &mut cx).is_pending());
        assert!(!writer.is_done());
        remote.read_u16().await.unwrap();
        assert!(writer.poll(&mut io, &mut cx).is_ready());
        assert!(writer.is_done());
    }

    #[tokio::test]
    async fn a_body_is_framed_as_declared() {
        let chunks = ["hello", "", "0123456789abcdef"];
        let chunked = "head 5\r\nhello\r\n10\r\n0123456789abcdef\r\n0\r\nx-sum: 1\r\n\r\n";
        assert_eq!(
            written_bytes(Length::Chunked, &chunks).await.unwrap(),
            chunked
        );
        let plain = "head hello0123456789abcdef";
        assert_eq!(
            written_bytes(Length::Bytes(21), &chunks).await.unwrap(),
            plain
        );
        assert_eq!(
            written_bytes(Length::UntilClose, &chunks).await.unwrap(),
            plain
        );
        assert_eq!(written_bytes(Length::Bytes(0), &[]).await.unwrap(), "head ");
        for wrong in [20, 22] {
            let result = written_bytes(Length::Bytes(wrong), &chunks).await;
            assert!(
                matches!(result, Err(WriteError::Length)),
                "{wrong}: {result:?}"
            );
        }
    }
}
