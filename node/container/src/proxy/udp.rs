//! Relays UDP datagrams. Each client gets a session: a socket that is connected to one target, so
//! that the replies on it belong to that client.
//!
//! A datagram that cannot be sent at once is dropped, as a router would drop it.

use std::collections::HashMap;
use std::future::poll_fn;
use std::mem;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use rustix::io::Errno;
use rustix::net::{RecvFlags, SendFlags, recvfrom, send, sendto};
use tokio::io::ReadBuf;
use tokio::net::{UdpSocket, lookup_host};
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::{MissedTickBehavior, interval};

use super::relay::BUFFER;
use super::sockets;

/// A session ends after one to three periods without a datagram in either direction.
const IDLE_PERIOD: Duration = Duration::from_secs(120);
/// The limit for one port. Beyond it, the least recently used sessions are evicted.
const MAX_SESSIONS: usize = 4096;
const MAX_DATAGRAM: usize = 64 << 10;

/// `host:port` addresses.
pub(super) type Targets = Arc<[String]>;

/// Relays the datagrams of `socket` until `stop` closes. New clients get the current `targets` in
/// turn.
pub(super) async fn relay(
    socket: UdpSocket,
    mut targets: impl FnMut() -> Targets,
    mut stop: watch::Receiver<()>,
) {
    let socket = Arc::new(socket);
    let mut sessions = Sessions {
        listener: socket.clone(),
        recent: HashMap::new(),
        older: HashMap::new(),
        round_robin_index: 0,
    };
    let mut buffer = vec![0; MAX_DATAGRAM];
    let mut period = interval(IDLE_PERIOD);
    period.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        tokio::select! {
            received = socket.recv_from(&mut buffer) => if let Ok((size, client)) = received {
                sessions.forward(&buffer[..size], client, &targets()).await;
            },
            _ = period.tick() => sessions.end_idle(),
            _ = stop.changed() => break,
        }
    }
    // Forward the datagrams that are still queued, because the program in the container may have
    // sent one just before it exited. The limit ends the loop if clients continue to send.
    for _ in 0..MAX_SESSIONS {
        let Ok((size, _, Some(client))) = recvfrom(&socket, &mut buffer[..], RecvFlags::empty())
        else {
            break;
        };
        if let Ok(client) = client.try_into() {
            sessions.forward(&buffer[..size], client, &targets()).await;
        }
    }
}

/// The sessions of one port. The two maps `recent` and `older` approximate an LRU list, at constant
/// cost per datagram. A datagram from a client moves its session to `recent`, which becomes `older`
/// when it is full and after each [`IDLE_PERIOD`].
struct Sessions {
    listener: Arc<UdpSocket>,
    recent: HashMap<SocketAddr, Session>,
    older: HashMap<SocketAddr, Session>,
    round_robin_index: usize,
}

struct Session {
    target: String,
    upstream: Arc<Upstream>,
    replies: JoinHandle<()>,
}

struct Upstream {
    socket: UdpSocket,
    /// Set when the target replies, and cleared by the check for idle sessions.
    replied: AtomicBool,
}

impl Sessions {
    async fn forward(&mut self, datagram: &[u8], client: SocketAddr, targets: &[String]) {
        let existing = self.recent.remove(&client);
        let existing = existing.or_else(|| self.older.remove(&client));
        let session = match existing.filter(|session| targets.contains(&session.target)) {
            Some(session) => Some(session),
            None => self.open(client, targets).await,
        };
        let Some(session) = session else { return };
        let send = || send(&session.upstream.socket, datagram, SendFlags::empty());
        // This error belongs to an earlier datagram, and the kernel has not sent this one.
        if send() == Err(Errno::CONNREFUSED) {
            let _ = send();
        }
        if self.recent.len() >= MAX_SESSIONS / 2 {
            self.older = mem::take(&mut self.recent);
        }
        self.recent.insert(client, session);
    }

    async fn open(&mut self, client: SocketAddr, targets: &[String]) -> Option<Session> {
        self.round_robin_index = (self.round_robin_index + 1).checked_rem(targets.len())?;
        let target = targets[self.round_robin_index].clone();
        let address = lookup_host(&target).await.ok()?.next()?;
        let upstream = Arc::new(Upstream {
            socket: sockets::connect_udp(address).ok()?,
            replied: AtomicBool::new(false),
        });
        let replies = relay_replies(upstream.clone(), self.listener.clone(), client);
        Some(Session {
            target,
            upstream,
            replies: tokio::spawn(replies),
        })
    }

    fn end_idle(&mut self) {
        self.older
            .retain(|_, session| session.upstream.replied.swap(false, Ordering::Relaxed));
        let free_capacity = (MAX_SESSIONS / 2).saturating_sub(self.recent.len());
        let replying = mem::replace(&mut self.older, mem::take(&mut self.recent));
        self.older.extend(replying.into_iter().take(free_capacity));
    }
}

impl Drop for Session {
    fn drop(&mut self) {
        self.replies.abort();
    }
}

async fn relay_replies(upstream: Arc<Upstream>, listener: Arc<UdpSocket>, client: SocketAddr) {
    loop {
        poll_fn(|cx| {
            BUFFER.with_borrow_mut(|buffer| {
                let mut reply = ReadBuf::new(buffer);
                // An error reports an ICMP message about one datagram, so the session continues.
                upstream.socket.poll_recv(cx, &mut reply).map(|received| {
                    if received.is_ok() {
                        upstream.replied.store(true, Ordering::Relaxed);
                        let _ = sendto(&listener, reply.filled(), SendFlags::empty(), &client);
                    }
                })
            })
        })
        .await;
    }
}
