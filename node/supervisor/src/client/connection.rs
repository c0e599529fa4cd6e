//! A connection to the supervisor, with a reader task and a writer task.

use std::{
    collections::{HashMap, VecDeque},
    io,
    os::fd::OwnedFd,
    path::Path,
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use fleet_wire::Wire as _;
use rustix::net::{AddressFamily, RecvFlags, SendFlags, SocketFlags, SocketType};
use tokio::{
    io::{Interest, unix::AsyncFd},
    sync::{mpsc, oneshot},
};

use super::{
    super::{
        framing::{self, MAX_PACKET, Reassembler},
        protocol::{Call, Frame, FrameHeader, Refusal, Request, Response, refuse},
        status::ProcessEvent,
    },
    Error,
};

/// The event stream ends if the subscriber falls this far behind.
const MAX_UNREAD_EVENTS: usize = 4096;

const MAX_UNSENT_CALLS: usize = 256;

/// A handle to one connection, cheap to clone. The clones share the event receiver until a
/// subscriber takes it. The connection closes when that receiver is dropped.
#[derive(Clone)]
pub(super) struct Connection {
    calls: mpsc::Sender<VecDeque<Vec<u8>>>,
    pending: Arc<Mutex<PendingCalls>>,
    events: Arc<Mutex<Option<mpsc::Receiver<ProcessEvent>>>>,
    /// The pid of the supervisor.
    pub(super) peer_pid: Option<u32>,
}

/// `calls` is `None` after the connection is lost, so that a new call fails instead of waiting.
struct PendingCalls {
    last_number: u64,
    calls: Option<HashMap<u64, oneshot::Sender<Result<Response, Error>>>>,
}

impl Connection {
    pub(super) fn open(run_dir: &Path) -> io::Result<Self> {
        let (_dir, address) = framing::address(run_dir)?;
        let socket = rustix::net::socket_with(
            AddressFamily::UNIX,
            SocketType::SEQPACKET,
            SocketFlags::CLOEXEC | SocketFlags::NONBLOCK,
            None,
        )?;
        rustix::net::connect(&socket, &address)?;
        let peer = rustix::net::sockopt::socket_peercred(&socket).ok();
        let socket = Arc::new(register(socket)?);
        let pending = Arc::new(Mutex::new(PendingCalls {
            last_number: 0,
            calls: Some(HashMap::new()),
        }));
        let (calls, unsent) = mpsc::channel(MAX_UNSENT_CALLS);
        let (event_sender, events) = mpsc::channel(MAX_UNREAD_EVENTS);
        tokio::spawn(write(socket.clone(), unsent));
        tokio::spawn(read(socket, pending.clone(), event_sender));
        Ok(Self {
            calls,
            pending,
            events: Arc::new(Mutex::new(Some(events))),
            peer_pid: peer.map(|peer| peer.pid.as_raw_nonzero().get().unsigned_abs()),
        })
    }

    pub(super) fn is_closed(&self) -> bool {
        lock(&self.pending).calls.is_none()
    }

    /// Takes the event receiver. Events arrive after a `Watch` request.
    pub(super) fn take_events(&mut self) -> mpsc::Receiver<ProcessEvent> {
        let events = lock(&self.events).take();
        events.unwrap_or_else(|| mpsc::channel(1).1)
    }

    pub(super) async fn call(
        &self,
        request: Request,
        timeout: Duration,
    ) -> Result<Response, Error> {
        let call = {
            let mut pending = lock(&self.pending);
            pending.last_number += 1;
            pending.last_number
        };
        let message = Call {
            number: call,
            request,
        }
        .encode();
        // Refuse an oversized request here. The supervisor would close the connection, which all
        // calls share.
        if message.len() > framing::MAX_MESSAGE - MAX_PACKET {
            let text = format!(
                "arguments and variables are too long: {} bytes",
                message.len()
            );
            return Err(refuse(Refusal::Invalid, text).into());
        }
        let (sender, receiver) = oneshot::channel();
        lock(&self.pending)
            .calls
            .as_mut()
            .ok_or(Error::Disconnected)?
            .insert(call, sender);
        let packets = framing::packets(&message);
        let reply = async {
            self.calls
                .send(packets)
                .await
                .map_err(|_| Error::Disconnected)?;
            receiver.await.map_err(|_| Error::Disconnected)?
        };
        let reply = tokio::time::timeout(timeout, reply).await;
        if let Some(calls) = lock(&self.pending).calls.as_mut() {
            calls.remove(&call);
        }
        reply.unwrap_or(Err(Error::TimedOut(timeout)))
    }
}

#[expect(
    deprecated,
    reason = "unsound only for types that change their descriptor; OwnedFd does not"
)]
fn register(socket: OwnedFd) -> io::Result<AsyncFd<OwnedFd>> {
    AsyncFd::with_interest(socket, Interest::READABLE | Interest::WRITABLE)
}

/// Sends packets until the last handle is dropped or the connection fails.
async fn write(socket: Arc<AsyncFd<OwnedFd>>, mut unsent: mpsc::Receiver<VecDeque<Vec<u8>>>) {
    while let Some(packets) = unsent.recv().await {
        for packet in packets {
            let sent = socket
                .async_io(Interest::WRITABLE, |socket| {
                    Ok(rustix::net::send(socket, &packet, SendFlags::NOSIGNAL)?)
                })
                .await;
            if sent.is_err() {
                // The reader sees the closed connection and fails all pending calls.
                return;
            }
        }
    }
}

async fn read(
    socket: Arc<AsyncFd<OwnedFd>>,
    pending: Arc<Mutex<PendingCalls>>,
    events: mpsc::Sender<ProcessEvent>,
) {
    let mut reassembler = Reassembler::default();
    let mut packet = vec![0; MAX_PACKET];
    'connected: loop {
        let receive = socket.async_io(Interest::READABLE, |socket| {
            Ok(rustix::net::recv(socket, &mut packet[..], RecvFlags::empty())?.0)
        });
        let received = tokio::select! {
            received = receive => received,
            () = events.closed() => break,
        };
        let Ok(length @ 1..) = received else { break };
        reassembler.push(&packet[..length]);
        loop {
            match reassembler.next() {
                Ok(Some(frame)) => {
                    if !deliver(&frame, &pending, &events) {
                        break 'connected;
                    }
                }
                Ok(None) => break,
                Err(error) => {
                    tracing::warn!(%error, "the supervisor sent an invalid message");
                    break 'connected;
                }
            }
        }
    }
    // Dropping the senders wakes every caller with Disconnected.
    lock(&pending).calls = None;
}

/// Passes a frame to its caller or to the subscriber. Returns false if the connection must be
/// closed.
fn deliver(
    frame: &[u8],
    pending: &Mutex<PendingCalls>,
    events: &mpsc::Sender<ProcessEvent>,
) -> bool {
    let (number, result) = match Frame::decode(frame) {
        Ok(Frame::Reply(reply)) => match reply.response {
            Response::Refused(refused) => (reply.number, Err(refused.into())),
            response => (reply.number, Ok(response)),
        },
        // A full channel ends the stream: events are never dropped silently.
        Ok(Frame::Event(event)) => return events.try_send(event).is_ok(),
        Err(error) => match FrameHeader::decode(frame) {
            Ok(FrameHeader {
                reply: Some(header),
            }) => (header.number, Err(Error::Protocol(error.to_string()))),
            header => {
                tracing::warn!(%error, "the supervisor sent an invalid message");
                return header.is_ok();
            }
        },
    };
    let caller = lock(pending)
        .calls
        .as_mut()
        .and_then(|calls| calls.remove(&number));
    if let Some(caller) = caller {
        // The caller may have timed out.
        let _ = caller.send(result);
    }
    true
}

fn lock<T>(mutex: &Mutex<T>) -> std::sync::MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
