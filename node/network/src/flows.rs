//! UDP between nodes. A *flow* is the traffic of one client. All flows from one process to one port
//! share a connection, and the gateway has a socket for each, by which it matches the replies.
//!
//! A datagram that finds its queue full is dropped, as a router would drop it.

use std::{
    collections::{HashMap, hash_map::Entry},
    future::poll_fn,
    io,
    mem::MaybeUninit,
    net::SocketAddr,
    sync::{
        Arc, Mutex,
        atomic::{AtomicU64, Ordering},
    },
    task::{Poll, ready},
};

use fleet_wire::Wire;
use rustix::{
    io::Errno,
    net::{RecvFlags, SendFlags},
};
use tokio::{
    io::Interest,
    net::UdpSocket,
    sync::{OwnedSemaphorePermit, Semaphore, mpsc},
};
use tokio_util::task::AbortOnDropHandle;

use crate::{
    connection::{Connection, Kind},
    lock,
    sockets::connect_udp,
};

/// More than the largest datagram.
pub(crate) const MAX_DATAGRAM: usize = 64 << 10;
/// The memory for the datagrams of one connection, in each direction.
const QUEUE_BYTES: usize = 4 << 20;
const MAX_FLOWS: usize = 16_384;

#[derive(Debug, Wire)]
struct Packet {
    #[wire(1)]
    flow: u64,
    /// `None` ends the flow: its client is gone, or its port is closed.
    #[wire(2)]
    datagram: Option<Vec<u8>>,
}

type Queued = (Packet, Option<OwnedSemaphorePermit>);

#[derive(Clone, Debug)]
struct Queue {
    sender: mpsc::UnboundedSender<Queued>,
    bytes: Arc<Semaphore>,
}

impl Queue {
    fn new(bytes: Arc<Semaphore>) -> (Self, mpsc::UnboundedReceiver<Queued>) {
        let (sender, receiver) = mpsc::unbounded_channel();
        (Self { sender, bytes }, receiver)
    }

    /// The end of a flow is never dropped, because the other side would keep its socket.
    fn push(&self, flow: u64, datagram: Option<Vec<u8>>) -> io::Result<()> {
        let size = datagram.as_ref().map(|it| size_of::<Queued>() + it.len());
        let permit = size.map(|size| self.bytes.clone().try_acquire_many_owned(size as u32));
        let permit = permit.transpose().map_err(|_| io::ErrorKind::WouldBlock)?;
        let sent = self.sender.send((Packet { flow, datagram }, permit));
        sent.map_err(|_| io::ErrorKind::ConnectionReset.into())
    }
}

fn budget() -> Arc<Semaphore> {
    Arc::new(Semaphore::new(QUEUE_BYTES))
}

/// The client's end of a connection, which closes after its last flow.
#[derive(Debug)]
pub(crate) struct Channel {
    outgoing: Queue,
    incoming: Arc<Mutex<HashMap<u64, Queue>>>,
    incoming_bytes: Arc<Semaphore>,
    next_flow: AtomicU64,
}

#[derive(Debug)]
pub struct Flow {
    id: u64,
    channel: Arc<Channel>,
    replies: Mutex<mpsc::UnboundedReceiver<Queued>>,
}

impl Channel {
    /// Datagrams wait in the queue until `connect` completes.
    pub(crate) fn start(
        connect: impl Future<Output = io::Result<Connection>> + Send + 'static,
    ) -> Arc<Self> {
        let (outgoing, queued) = Queue::new(budget());
        let incoming: Arc<Mutex<HashMap<u64, Queue>>> = Arc::default();
        let flows = incoming.clone();
        tokio::spawn(async move {
            let deliver = |Packet { flow, datagram }| {
                if let Some(replies) = lock(&flows).get(&flow) {
                    let _ = replies.push(flow, datagram);
                }
            };
            if let Err(error) = async { exchange(connect.await?, queued, deliver).await }.await {
                tracing::debug!(%error, "a connection for UDP has failed");
            }
            lock(&flows).clear();
        });
        Arc::new(Self {
            outgoing,
            incoming,
            incoming_bytes: budget(),
            next_flow: AtomicU64::new(0),
        })
    }

    pub(crate) fn is_open(&self) -> bool {
        !self.outgoing.sender.is_closed()
    }

    pub(crate) fn new_flow(self: Arc<Self>) -> Flow {
        let id = self.next_flow.fetch_add(1, Ordering::Relaxed);
        let (queue, replies) = Queue::new(self.incoming_bytes.clone());
        lock(&self.incoming).insert(id, queue);
        Flow {
            id,
            channel: self,
            replies: Mutex::new(replies),
        }
    }
}

impl Flow {
    pub(crate) fn send(&self, datagram: &[u8]) -> io::Result<()> {
        self.channel.outgoing.push(self.id, Some(datagram.to_vec()))
    }

    pub(crate) async fn receive(&self) -> io::Result<Vec<u8>> {
        let next = poll_fn(|cx| lock(&self.replies).poll_recv(cx)).await;
        let datagram = next.and_then(|(packet, _)| packet.datagram);
        datagram.ok_or(io::ErrorKind::ConnectionRefused.into())
    }
}

impl Drop for Flow {
    fn drop(&mut self) {
        lock(&self.channel.incoming).remove(&self.id);
        let _ = self.channel.outgoing.push(self.id, None);
    }
}

/// The gateway's end of a connection, whose flows go to `target`.
pub(crate) async fn serve(connection: Connection, target: SocketAddr) -> io::Result<()> {
    let (outgoing, queued) = Queue::new(budget());
    let open = |flow| {
        let socket = Arc::new(connect_udp(target)?);
        let (replies, outgoing) = (socket.clone(), outgoing.clone());
        let task = tokio::spawn(async move {
            let reply = |bytes: &[u8]| drop(outgoing.push(flow, Some(bytes.to_vec())));
            while receive(&replies, reply).await.is_ok() {}
            let _ = outgoing.push(flow, None);
        });
        io::Result::Ok((socket, AbortOnDropHandle::new(task)))
    };
    let mut flows = HashMap::new();
    let deliver = |Packet { flow, datagram }| {
        let Some(datagram) = datagram else {
            return drop(flows.remove(&flow));
        };
        let has_room = flows.len() < MAX_FLOWS;
        let (socket, _) = match flows.entry(flow) {
            Entry::Occupied(known) => known.into_mut(),
            Entry::Vacant(new) => match has_room.then(|| open(flow)) {
                Some(Ok(opened)) => new.insert(opened),
                _ => return,
            },
        };
        // The kernel reports a closed port to whichever call comes first.
        if rustix::net::send(socket, &datagram, SendFlags::empty()) == Err(Errno::CONNREFUSED) {
            flows.remove(&flow);
            let _ = outgoing.push(flow, None);
        }
    };
    exchange(connection, queued, deliver).await
}

/// Passes the next datagram of a connected socket to `take`. No buffer exists while it waits.
pub(crate) async fn receive(socket: &UdpSocket, mut take: impl FnMut(&[u8])) -> io::Result<()> {
    let read = || {
        let mut buffer = [const { MaybeUninit::uninit() }; MAX_DATAGRAM];
        let ((datagram, _), _) = rustix::net::recv(socket, &mut buffer, RecvFlags::empty())?;
        take(datagram);
        Ok(())
    };
    socket
        .async_io(Interest::READABLE | Interest::ERROR, read)
        .await
}

/// Sends and receives packets, until all senders of `queued` are dropped.
async fn exchange(
    mut connection: Connection,
    mut queued: mpsc::UnboundedReceiver<Queued>,
    mut deliver: impl FnMut(Packet),
) -> io::Result<()> {
    poll_fn(|cx| {
        while let Poll::Ready(packet) = connection.poll_receive(cx)? {
            deliver(packet);
        }
        loop {
            ready!(connection.poll_ready(cx))?;
            match queued.poll_recv(cx) {
                Poll::Ready(Some((packet, _))) => {
                    connection.queue(Kind::Message, &packet.encode())?
                }
                Poll::Ready(None) => return connection.poll_flush(cx),
                Poll::Pending => {
                    ready!(connection.poll_flush(cx))?;
                    return Poll::Pending;
                }
            }
        }
    })
    .await
}
