//! Flow control for the input of a connection's channels.
//!
//! russh refills a channel's window when data arrives, not when it is consumed. Blocking its event
//! loop until a command reads would also block the command's output, and deadlock `ssh HOST cat`.
//! So input is queued, and while the queue is long the window shrinks to the smallest size that
//! russh still refills. The client then sends tiny packets, like TCP's zero window probes, and the
//! server can enlarge the window again when one arrives.

use std::{io, sync::Arc, time::Duration};

use bytes::Bytes;
use futures::{StreamExt as _, channel::mpsc};
use tokio::{
    io::AsyncRead,
    sync::{OwnedSemaphorePermit, Semaphore},
};
use tokio_util::io::StreamReader;

/// The normal window of a channel, in bytes.
pub(super) const WINDOW: u32 = 2 << 20;
/// The window while the queue is long, in bytes.
const PROBE_WINDOW: u32 = 2;
/// The pause after each tiny packet while the queue is long, which keeps the client from sending
/// them in a tight loop.
const PROBE_INTERVAL: Duration = Duration::from_millis(10);
/// Above this many queued bytes the event loop blocks, which also stops a client that ignores the
/// window.
const MAX_QUEUED_BYTES: usize = 16 << 20;
/// Memory of a queued packet apart from its data.
const PACKET_OVERHEAD: u32 = 64;

/// The sending end of a channel's input. Dropping it ends the input.
pub(super) type Sender = mpsc::UnboundedSender<(Bytes, OwnedSemaphorePermit)>;

pub(super) fn channel() -> (Sender, impl AsyncRead + Send + Unpin) {
    let (sender, receiver): (Sender, _) = mpsc::unbounded();
    (
        sender,
        StreamReader::new(receiver.map(|(data, _permit)| io::Result::Ok(data))),
    )
}

/// The bytes that a connection may still queue.
pub(super) struct Budget(Arc<Semaphore>);

impl Budget {
    pub(super) fn new() -> Self {
        Self(Arc::new(Semaphore::new(MAX_QUEUED_BYTES)))
    }

    pub(super) fn window(&self) -> u32 {
        let queued = MAX_QUEUED_BYTES - self.0.available_permits();
        if queued > WINDOW as usize {
            PROBE_WINDOW
        } else {
            WINDOW
        }
    }

    pub(super) async fn send(&self, sender: &Sender, data: &[u8]) {
        let length = data.len() as u32;
        if let Ok(permit) = self
            .0
            .clone()
            .acquire_many_owned(length + PACKET_OVERHEAD)
            .await
        {
            // A command may exit without reading its input.
            let _ = sender.unbounded_send((Bytes::copy_from_slice(data), permit));
        }
        if length <= PROBE_WINDOW && self.window() == PROBE_WINDOW {
            tokio::time::sleep(PROBE_INTERVAL).await;
        }
    }
}
