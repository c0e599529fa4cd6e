//! Relays UDP datagrams. Each client gets a session: its own flow to one target, so that
//! the replies on it belong to that client.
//!
//! A datagram that cannot be sent at once is dropped, as a router would drop it.

use std::collections::HashMap;
use std::mem;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use rustix::net::{RecvFlags, SendFlags, recvfrom, sendto};
use tokio::net::UdpSocket;
use tokio::sync::watch;
use tokio::time::{MissedTickBehavior, interval};
use tokio_util::task::AbortOnDropHandle;

use crate::{address::Address, datagrams::Datagrams, dialer::Dialer, flows::MAX_DATAGRAM};

/// A session ends after one to three periods without a datagram in either direction.
const IDLE_PERIOD: Duration = Duration::from_secs(120);
/// The limit for one port. Beyond it, the least recently used sessions are evicted.
const MAX_SESSIONS: usize = 4096;

pub type Targets = Arc<[Address]>;

/// Relays the datagrams of `socket` until `stop` closes. New clients get the current `targets` in
/// turn. Without a `dialer`, the datagrams go directly to their addresses.
pub async fn relay(
    socket: UdpSocket,
    dialer: Option<Arc<Dialer>>,
    mut targets: impl FnMut() -> Targets,
    mut stop: watch::Receiver<()>,
) {
    let socket = Arc::new(socket);
    let mut sessions = Sessions {
        listener: socket.clone(),
        dialer,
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
    dialer: Option<Arc<Dialer>>,
    recent: HashMap<SocketAddr, Session>,
    older: HashMap<SocketAddr, Session>,
    round_robin_index: usize,
}

struct Session {
    target: Address,
    upstream: Arc<Upstream>,
    replies: AbortOnDropHandle<()>,
}

struct Upstream {
    flow: Datagrams,
    /// Set when the target replies, and cleared by the check for idle sessions.
    replied: AtomicBool,
}

impl Sessions {
    async fn forward(&mut self, datagram: &[u8], client: SocketAddr, targets: &[Address]) {
        let existing = self.recent.remove(&client);
        let existing = existing.or_else(|| self.older.remove(&client));
        let existing =
            existing.filter(|it| targets.contains(&it.target) && !it.replies.is_finished());
        // An error belongs to an earlier datagram, so this one is sent in a new session.
        let send = |session: &Session| session.upstream.flow.send(datagram).is_ok();
        let session = match existing.filter(send) {
            Some(session) => Some(session),
            None => self.open(client, targets).await.filter(send),
        };
        let Some(session) = session else { return };
        if self.recent.len() >= MAX_SESSIONS / 2 {
            self.older = mem::take(&mut self.recent);
        }
        self.recent.insert(client, session);
    }

    async fn open(&mut self, client: SocketAddr, targets: &[Address]) -> Option<Session> {
        self.round_robin_index = (self.round_robin_index + 1).checked_rem(targets.len())?;
        let target = targets[self.round_robin_index].clone();
        let flow = match &self.dialer {
            Some(dialer) => dialer.connect_udp(&target).await,
            None => Datagrams::direct(target.endpoint.host(), target.endpoint.port()).await,
        };
        let upstream = Arc::new(Upstream {
            flow: flow.ok()?,
            replied: AtomicBool::new(false),
        });
        let replies = relay_replies(upstream.clone(), self.listener.clone(), client);
        Some(Session {
            target,
            upstream,
            replies: AbortOnDropHandle::new(tokio::spawn(replies)),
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

async fn relay_replies(upstream: Arc<Upstream>, listener: Arc<UdpSocket>, client: SocketAddr) {
    let reply = |datagram: &[u8]| {
        upstream.replied.store(true, Ordering::Relaxed);
        let _ = sendto(&listener, datagram, SendFlags::empty(), &client);
    };
    while upstream.flow.receive(reply).await.is_ok() {}
}
