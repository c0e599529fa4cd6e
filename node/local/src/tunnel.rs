//! A byte stream over the messages of `fleet.internal.Tunnels`. Workers may be unreachable, so
//! each opens a tunnel through which a control node makes HTTP/2 calls to the worker.

use std::{io, pin::Pin};

use fleet_proto::internal::TunnelData;
use futures::{Stream, TryStreamExt as _, stream};
use tokio::io::{DuplexStream, WriteHalf};
use tokio_util::io::{StreamReader, poll_read_buf};
use tonic::Streaming;

const BUFFER_BYTES: usize = 256 * 1024;

/// The HTTP/2 stream window: how many bytes of one call can be in flight or unread.
pub const STREAM_WINDOW: u32 = 1 << 20;

/// Calls through one tunnel at a time. Further calls wait.
pub const MAX_CALLS: u32 = 1024;

/// The sum of all stream windows, so that calls that are not read never stall the others.
pub const CONNECTION_WINDOW: u32 = STREAM_WINDOW * MAX_CALLS;

/// Passes received messages to the byte stream.
pub struct Receiver(WriteHalf<DuplexStream>);

/// Returns the byte stream, the messages to send, and the destination of received messages.
pub fn new() -> (DuplexStream, impl Stream<Item = TunnelData>, Receiver) {
    let (local, remote) = tokio::io::duplex(BUFFER_BYTES);
    let (mut reader, writer) = tokio::io::split(remote);
    let outgoing = stream::poll_fn(move |cx| {
        // An idle tunnel keeps no buffer, because a control node has a tunnel for each worker.
        let mut data = Vec::with_capacity(BUFFER_BYTES);
        let read = poll_read_buf(Pin::new(&mut reader), cx, &mut data);
        read.map(|read| matches!(read, Ok(1..)).then(|| TunnelData { data: data.into() }))
    });
    (local, outgoing, Receiver(writer))
}

impl Receiver {
    /// Runs until either side closes the tunnel.
    pub async fn receive(&mut self, incoming: Streaming<TunnelData>) -> io::Result<()> {
        let data = incoming.map_ok(|m| m.data).map_err(io::Error::other);
        let mut reader = StreamReader::new(data);
        tokio::io::copy_buf(&mut reader, &mut self.0)
            .await
            .map(drop)
    }
}

impl Drop for Receiver {
    /// Shuts the byte stream down, which ends all calls. Dropping the write half alone would leave
    /// the stream open.
    fn drop(&mut self) {
        let shutdown = tokio::io::AsyncWriteExt::shutdown(&mut self.0);
        let _ = futures::FutureExt::now_or_never(tokio::task::unconstrained(shutdown));
    }
}
