//! Relays bytes in both directions after a protocol upgrade.
//!
//! A tunnel expires when its host is routed elsewhere or the ingress stops (see `tunnel_lifetime`).
//! When a WebSocket tunnel expires, both sides get a close frame at a frame boundary, so the client
//! knows that it can reconnect. Tunnels of other protocols are simply closed.

use std::io;
use std::sync::atomic::{AtomicU64, Ordering};

use hyper::upgrade::OnUpgrade;
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio_util::io::{InspectReader, InspectWriter};
use tokio_util::sync::CancellationToken;

use super::upstream::Exchange;
use crate::limit;
use crate::observe::RequestRecord;
use crate::protocol::websocket::{self, FrameTracker};

/// The buffer size for each direction.
const BUFFER: usize = 8 << 10;

/// The protocol after the upgrade.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Protocol {
    WebSocket,
    Other,
}

/// Relays until both sides have closed, one has failed, or shortly after `expired` completes.
/// Meanwhile `exchange`, the request that was upgraded, counts as in flight at the upstream. The
/// upstream connection is never reused.
pub(crate) async fn run(
    client: OnUpgrade,
    protocol: Protocol,
    mut exchange: Exchange,
    mut record: RequestRecord,
    expired: impl Future<Output = ()>,
) {
    let upstream = exchange.upgraded().ok_or(io::ErrorKind::Unsupported);
    match (client.await, upstream) {
        (Ok(client), Ok((early, upstream))) => {
            let (received, sent) = (AtomicU64::new(0), AtomicU64::new(0));
            let count = |to: &AtomicU64, bytes: &[u8]| {
                to.fetch_add(bytes.len() as u64, Ordering::Relaxed);
            };
            let client = InspectReader::new(TokioIo::new(client), |bytes| count(&received, bytes));
            let client = InspectWriter::new(client, |bytes| count(&sent, bytes));
            let ends = (client, upstream);
            if let Err(error) = relay(ends, early, protocol, expired).await {
                tracing::debug!(%error, "an upgraded connection ended with an error");
            }
            record.add_received(received.load(Ordering::Relaxed));
            record.add_sent(sent.load(Ordering::Relaxed));
            // A tunnel has no expected length, so it never counts as aborted.
            record.completed();
        }
        (client, upstream) => {
            tracing::debug!(?client, ?upstream, "an upgrade failed");
        }
    }
    drop(exchange);
}

/// `early` has the bytes that were already read from `upstream`.
async fn relay<C, F>(
    (client, upstream): (C, F),
    early: &[u8],
    protocol: Protocol,
    expired: impl Future<Output = ()>,
) -> io::Result<()>
where
    C: AsyncRead + AsyncWrite,
    F: AsyncRead + AsyncWrite,
{
    let (mut from_client, mut to_client) = tokio::io::split(client);
    let (from_upstream, mut to_upstream) = tokio::io::split(upstream);
    let mut from_upstream = early.chain(from_upstream);
    let closing = CancellationToken::new();
    let down = Direction::new(protocol, websocket::close_frame_for_client);
    let up = Direction::new(protocol, || {
        websocket::close_frame_for_server(rand::random())
    });
    let both_directions = async {
        let down = down.copy(&mut from_upstream, &mut to_client, &closing);
        let up = up.copy(&mut from_client, &mut to_upstream, &closing);
        match protocol {
            Protocol::WebSocket => until_either_ends(down, up).await?,
            Protocol::Other => tokio::try_join!(down, up).map(drop)?,
        }
        if closing.is_cancelled() {
            // Discard the remaining input. Otherwise the kernel would reset the connection, and the
            // peer could lose the close frame.
            tokio::try_join!(discard(&mut from_client), discard(&mut from_upstream))?;
        }
        Ok(())
    };
    let mut both_directions = std::pin::pin!(both_directions);
    tokio::select! {
        result = both_directions.as_mut() => return result,
        () = expired => {}
    }
    closing.cancel();
    match tokio::time::timeout(limit::LINGER_TIMEOUT, both_directions).await {
        Ok(result) => result,
        Err(_) => Err(io::ErrorKind::TimedOut.into()),
    }
}

/// Runs both directions of a WebSocket. When one ends, the other gets a short time to finish.
async fn until_either_ends(
    down: impl Future<Output = io::Result<()>>,
    up: impl Future<Output = io::Result<()>>,
) -> io::Result<()> {
    let (mut down, mut up) = (std::pin::pin!(down), std::pin::pin!(up));
    let rest = tokio::select! {
        result = down.as_mut() => {
            result?;
            tokio::time::timeout(limit::LINGER_TIMEOUT, up).await
        }
        result = up.as_mut() => {
            result?;
            tokio::time::timeout(limit::LINGER_TIMEOUT, down).await
        }
    };
    rest.unwrap_or(Err(io::ErrorKind::TimedOut.into()))
}

async fn discard(from: &mut (impl AsyncRead + Unpin)) -> io::Result<u64> {
    tokio::io::copy(from, &mut tokio::io::sink()).await
}

/// One direction of a tunnel.
struct Direction<W> {
    /// `None` unless the protocol is WebSocket.
    frames: Option<FrameTracker>,
    close_frame: W,
}

impl<W: Fn() -> Vec<u8>> Direction<W> {
    fn new(protocol: Protocol, close_frame: W) -> Self {
        let frames = (protocol == Protocol::WebSocket).then(FrameTracker::default);
        Self {
            frames,
            close_frame,
        }
    }

    /// Copies until the source ends, or until the first frame boundary after `closing` is
    /// cancelled.
    async fn copy(
        mut self,
        from: &mut (impl AsyncRead + Unpin),
        to: &mut (impl AsyncWrite + Unpin),
        closing: &CancellationToken,
    ) -> io::Result<()> {
        let mut buffer = vec![0; BUFFER];
        loop {
            let at_boundary = self.frames.as_ref().is_none_or(FrameTracker::at_boundary);
            let count = tokio::select! {
                biased;
                () = closing.cancelled(), if at_boundary => {
                    to.write_all(&self.closing_bytes()).await?;
                    break;
                }
                read = from.read(&mut buffer) => read?,
            };
            if count == 0 {
                break;
            }
            let count = self.track(&buffer[..count], closing);
            to.write_all(&buffer[..count]).await?;
            to.flush().await?;
        }
        to.shutdown().await
    }

    /// Returns how many of `bytes` must be forwarded.
    fn track(&mut self, bytes: &[u8], closing: &CancellationToken) -> usize {
        match &mut self.frames {
            Some(frames) if closing.is_cancelled() => frames.finish(bytes),
            Some(frames) => {
                frames.track(bytes);
                bytes.len()
            }
            None => bytes.len(),
        }
    }

    /// Returns the close frame, or nothing if one was already forwarded or the protocol is not
    /// WebSocket.
    fn closing_bytes(&self) -> Vec<u8> {
        match &self.frames {
            Some(frames) if !frames.is_closed() => (self.close_frame)(),
            _ => Vec::new(),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tokio::io::DuplexStream;
    use tokio::sync::oneshot;
    use tokio::task::JoinHandle;

    use super::*;

    struct Ends {
        client: DuplexStream,
        upstream: DuplexStream,
        expired: oneshot::Sender<()>,
        task: JoinHandle<io::Result<()>>,
    }

    fn tunnel(protocol: Protocol) -> Ends {
        let (client, client_end) = tokio::io::duplex(1 << 10);
        let (upstream, upstream_end) = tokio::io::duplex(1 << 10);
        let (expired, receiver) = oneshot::channel();
        let expiry = async move { drop(receiver.await) };
        let task = tokio::spawn(relay((client_end, upstream_end), &[], protocol, expiry));
        Ends {
            client,
            upstream,
            expired,
            task,
        }
    }

    async fn read<const N: usize>(from: &mut DuplexStream) -> [u8; N] {
        let mut bytes = [0; N];
        let read = from.read_exact(&mut bytes);
        tokio::time::timeout(Duration::from_secs(20), read)
            .await
            .unwrap()
            .unwrap();
        bytes
    }

    #[tokio::test]
    async fn a_half_closed_websocket_times_out() {
        let ends = tunnel(Protocol::WebSocket);
        drop(ends.upstream);
        let result = tokio::time::timeout(Duration::from_secs(20), ends.task).await;
        let result = result.expect("the tunnel did not end").unwrap();
        assert_eq!(result.unwrap_err().kind(), io::ErrorKind::TimedOut);
        drop((ends.client, ends.expired));
    }

    #[tokio::test]
    async fn closing_waits_for_the_end_of_the_current_frame() {
        let Ends {
            mut client,
            mut upstream,
            expired,
            task,
        } = tunnel(Protocol::WebSocket);
        upstream.write_all(&[0x82, 5, 1, 2]).await.unwrap();
        assert_eq!(read(&mut client).await, [0x82, 5, 1, 2]);
        expired.send(()).unwrap();
        // No frame is in progress in the other direction, so the upstream gets the close frame
        // immediately.
        assert_eq!(read::<8>(&mut upstream).await[..2], [0x88, 0x82]);
        // The rest of the frame is forwarded, but not the next frame.
        upstream.write_all(&[3, 4, 5, 0x81, 1, 9]).await.unwrap();
        assert_eq!(read(&mut client).await, [3, 4, 5, 0x88, 2, 3, 0xe9]);
        drop((client, upstream));
        task.await.unwrap().unwrap();
    }

    #[tokio::test]
    async fn no_second_close_frame_is_sent() {
        let Ends {
            mut client,
            mut upstream,
            expired,
            task,
        } = tunnel(Protocol::WebSocket);
        let closing = [0x88, 0x80, 0, 0, 0, 0];
        client.write_all(&closing).await.unwrap();
        assert_eq!(read(&mut upstream).await, closing);
        expired.send(()).unwrap();
        let mut rest = Vec::new();
        upstream.read_to_end(&mut rest).await.unwrap();
        assert!(rest.is_empty(), "{rest:?}");
        drop((client, upstream));
        task.await.unwrap().unwrap();
    }

    #[tokio::test]
    async fn an_unanswered_close_times_out() {
        let Ends {
            client,
            mut upstream,
            expired,
            task,
        } = tunnel(Protocol::WebSocket);
        expired.send(()).unwrap();
        assert_eq!(read::<8>(&mut upstream).await[..2], [0x88, 0x82]);
        // The client neither replies nor closes.
        let error = task.await.unwrap().unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::TimedOut);
        drop(client);
    }
}
