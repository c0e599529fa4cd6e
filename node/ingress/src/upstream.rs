//! Connections to frontends: made, lent for one exchange, kept when they come back clean.
//!
//! A connection of HTTP/1.1 comes back only after a whole response to a wholly sent request.
//! Everything else (an early response, a broken body, an upgrade, a request given up) leaves bytes
//! on the wire that the next request would meet, so there the connection is cut. That the other
//! side wants to close, or sent more than its response, is found when the connection is taken again.
//! One of HTTP/2 is shared instead; see `multiplexed`.

use std::future::poll_fn;
use std::io;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use bytes::Bytes;
use http::response::Parts;
use http_body::{Frame, SizeHint};
use rustix::io::Errno;

use super::alarm::Alarm;
use super::body::RequestBody;
use super::clock;
use super::gate::Pass;
use super::handoff::Handoff;
use super::http1::{Broken, Link};
use super::interim::Interim;
use super::limits;
use super::multiplexed::{Place, Shared};
use super::outgoing::Outgoing;
use super::pin;
use super::slot::{Connections, Slot};
use super::spec::Protocol;
use super::wire;

/// A request's hold on a frontend, with this engine's connections behind it.
pub(super) type Pin = pin::Pin<Pool>;

/// Connections to one frontend.
#[derive(Debug, Default)]
pub(super) struct Pool {
    idle: Mutex<IdleList>,
    shared: Shared,
}

/// Idle connections.
#[derive(Debug)]
struct IdleList {
    /// Longest unused first.
    connections: Vec<Idle>,
    /// How long they are reused. It only shrinks, to stay below the upstream's own timeout: a request that
    /// meets the upstream's close is lost unless it is idempotent.
    timeout: Duration,
}

impl Default for IdleList {
    fn default() -> Self {
        Self {
            connections: Vec::new(),
            timeout: limits::FRONTEND_IDLE,
        }
    }
}

impl IdleList {
    fn shorten(&mut self, timeout: Duration) {
        self.timeout = self.timeout.min(timeout.max(limits::MIN_FRONTEND_IDLE));
    }

    /// Whether a connection can carry a request; with `surely`, as far as the kernel knows.
    fn is_usable(&mut self, idle: &Idle, surely: bool, now: Instant) -> bool {
        let age = now.duration_since(idle.since);
        let open = idle.link.is_silent(surely);
        if !open {
            // The upstream closed it up to one sweep earlier, hence the wide margin.
            self.shorten(age / 2);
        }
        open && age < self.timeout
    }
}

#[derive(Debug)]
struct Idle {
    link: Box<Link>,
    alarm: Alarm,
    since: Instant,
}

/// A connection to a frontend, or a request's part of one. Dropping it cuts it.
#[derive(Debug)]
pub(super) struct Connection {
    carrier: Carrier,
    alarm: Alarm,
    /// Has carried a request before: its end says little about the frontend's health.
    pub(super) reused: bool,
}

#[derive(Debug)]
enum Carrier {
    Own(Box<Link>),
    Shared(Place),
}

/// How a connection has to be.
#[derive(Clone, Copy, Debug)]
pub(super) struct Wanted {
    /// New, for one that had rested failed.
    pub(super) fresh: bool,
    /// What is sent over it may be sent again, so that it need not be quite sure that it still stands.
    pub(super) repeatable: bool,
    pub(super) now: Instant,
}

/// No connection came about.
#[derive(Debug, thiserror::Error)]
pub(super) enum ConnectError {
    #[error("connecting to a frontend")]
    Io(#[from] io::Error),
    #[error("beginning HTTP with a frontend")]
    Http(#[from] hyper::Error),
    #[error("a frontend did not take the connection in time")]
    TimedOut(#[from] tokio::time::error::Elapsed),
    #[error("another request found a moment ago that a frontend takes no connection")]
    Others,
}

impl ConnectError {
    /// Whether it is this process that is short of something, for which no frontend can be blamed.
    pub(super) fn is_ours(&self) -> bool {
        let Self::Io(error) = self else { return false };
        let short = [Errno::MFILE, Errno::NFILE, Errno::NOBUFS, Errno::NOMEM];
        short
            .iter()
            .any(|errno| error.raw_os_error() == Some(errno.raw_os_error()))
    }
}

/// No response came.
#[derive(Debug)]
pub(super) enum SendError {
    /// The connection had ended before; nothing of the request was sent.
    Unsent(RequestBody),
    /// An HTTP/2 upstream reported that it has not processed the request.
    Refused(RequestBody),
    /// Something of the request may have been sent.
    Failed(Broken),
    /// Nothing came in time.
    TimedOut,
    /// The client did not send the rest of its request in time.
    ClientTimedOut,
}

impl Connection {
    /// One that rests, else a new one. What is rare is boxed here and elsewhere, for all of it would
    /// be room that every request takes.
    pub(super) async fn to(
        slot: &Slot<Pool>,
        wanted: Wanted,
        handoff: &Handoff,
    ) -> Result<Self, ConnectError> {
        if slot.protocol == Protocol::Http2 {
            let place = Box::pin(slot.connections.shared.place(&slot.address, handoff)).await?;
            return Ok(Self {
                reused: place.reused,
                carrier: Carrier::Shared(place),
                alarm: Alarm::default(),
            });
        }
        let rested = match wanted.fresh {
            true => None,
            false => slot.connections.take(!wanted.repeatable, wanted.now),
        };
        let reused = rested.is_some();
        let (link, alarm) = match rested {
            Some(idle) => (idle.link, idle.alarm),
            None => {
                let link = Link::new(Box::pin(wire::connect(&slot.address, handoff)).await?);
                (Box::new(link), Alarm::default())
            }
        };
        Ok(Self {
            carrier: Carrier::Own(link),
            alarm,
            reused,
        })
    }

    /// Whether its end may mean only that it had rested for too long. A shared one says that before it takes
    /// a request; a stream that ends is the frontend's doing.
    pub(super) fn rested(&self) -> bool {
        self.reused && matches!(self.carrier, Carrier::Own(_))
    }

    /// Begins a request.
    pub(super) fn ask(&mut self, outgoing: &Outgoing<'_>, body: RequestBody) {
        match &mut self.carrier {
            Carrier::Own(link) => link.ask(outgoing, body),
            Carrier::Shared(place) => place.ask(outgoing, body),
        }
    }

    /// Sends it, and waits for the head of its response; no longer than `until`, when there is none yet.
    pub(super) async fn head(
        &mut self,
        until: Instant,
        interim: Option<&Interim>,
    ) -> Option<Result<Parts, SendError>> {
        let until = until.into();
        poll_fn(|cx| {
            let head = match &mut self.carrier {
                Carrier::Own(link) => link.poll_head(cx, interim).map_err(SendError::Failed),
                Carrier::Shared(place) => place.poll_head(cx),
            };
            match head {
                Poll::Ready(head) => Poll::Ready(Some(head)),
                Poll::Pending => self.alarm.poll(until, cx).map(|()| None),
            }
        })
        .await
    }

    /// How long silence of the machine over there is borne; `None`: as long as TCP likes. Not of a
    /// connection that is shared, where others wait who may not be sent again.
    pub(super) fn bear(&self, silence: Option<Duration>) {
        if let Carrier::Own(link) = &self.carrier {
            link.bear(silence);
        }
    }
}

impl Pool {
    /// Closes what has not been used for long.
    pub(super) fn close_unused(&self, now: Instant) {
        let mut idle = self.idle();
        let mut connections = std::mem::take(&mut idle.connections);
        connections.retain(|connection| idle.is_usable(connection, false, now));
        idle.connections = connections;
        drop(idle);
        self.shared.close_unused(now, limits::FRONTEND_IDLE);
    }

    /// The connection used last that can carry a request now; with `surely`, as far as the kernel knows.
    fn take(&self, surely: bool, now: Instant) -> Option<Idle> {
        let mut idle = self.idle();
        while let Some(last) = idle.connections.pop() {
            if idle.is_usable(&last, surely, now) {
                return Some(last);
            }
        }
        None
    }

    fn put(&self, link: Box<Link>, alarm: Alarm) {
        let mut idle = self.idle();
        if let Some(announced) = link.idle_timeout {
            idle.shorten(announced * 4 / 5);
        }
        if idle.connections.len() >= limits::FRONTEND_IDLE_CONNECTIONS {
            idle.connections.remove(0);
        }
        idle.connections.push(Idle {
            link,
            alarm,
            since: clock::now(),
        });
    }

    fn idle(&self) -> MutexGuard<'_, IdleList> {
        self.idle.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Connections for Pool {
    fn close_idle(&self) {
        self.idle().connections.clear();
        self.shared.release();
    }
}

/// One request and its response on one connection.
#[derive(Debug)]
pub(super) struct Exchange {
    // Before the pin: the connection is cut before the frontend counts as left alone.
    connection: Connection,
    pin: Pin,
    /// Counts the request within its environment's limits.
    pass: Option<Pass>,
}

impl Exchange {
    pub(super) fn new(connection: Connection, pin: Pin) -> Self {
        Self {
            connection,
            pin,
            pass: None,
        }
    }

    /// Keeps a request counted for as long as it takes.
    pub(super) fn counted(&mut self, pass: Option<Pass>) {
        self.pass = pass;
    }

    pub(super) fn pin(&self) -> &Pin {
        &self.pin
    }

    /// See [`Pin::begins_to_last`].
    pub(super) fn begins_to_last(&mut self) {
        self.pin.begins_to_last();
    }

    /// The next piece of the response's body.
    pub(super) fn poll_frame(
        &mut self,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Broken>>> {
        match &mut self.connection.carrier {
            Carrier::Own(link) => link.poll_frame(cx),
            Carrier::Shared(place) => place.poll_frame(cx),
        }
    }

    /// Whether nothing more comes of the response.
    pub(super) fn is_end_stream(&self) -> bool {
        match &self.connection.carrier {
            Carrier::Own(link) => link.is_end_stream(),
            Carrier::Shared(place) => place.is_end_stream(),
        }
    }

    pub(super) fn size_hint(&self) -> SizeHint {
        match &self.connection.carrier {
            Carrier::Own(link) => link.size_hint(),
            Carrier::Shared(place) => place.size_hint(),
        }
    }

    /// The connection itself, after a response by which it has switched to another protocol; to be given
    /// up before the rest, which keeps the frontend busy.
    pub(super) fn switched(&mut self) -> Option<&mut Link> {
        match &mut self.connection.carrier {
            Carrier::Own(link) => Some(link),
            Carrier::Shared(_) => None,
        }
    }

    /// The response has ended as it should: gives the connection back, if it is clean.
    pub(super) fn complete(self) {
        let Self {
            connection,
            pin,
            pass: _,
        } = self;
        let Carrier::Own(link) = connection.carrier else {
            return;
        };
        if link.is_clean() {
            pin.slot.connections.put(link, connection.alarm);
            // The frontend may have been withdrawn between its last look at the pool and `put`.
            if pin.slot.is_withdrawn() {
                pin.slot.connections.close_idle();
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::net::{TcpListener, TcpStream};

    use super::*;

    /// Puts a connection into the pool, and returns the upstream's end of it.
    async fn put(pool: &Pool, announced: Option<Duration>) -> TcpStream {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let near = TcpStream::connect(listener.local_addr().unwrap()).await;
        let mut link = Link::new(near.unwrap());
        link.idle_timeout = announced;
        pool.put(Box::new(link), Alarm::default());
        listener.accept().await.unwrap().0
    }

    /// Whether the newest connection would be reused at this age.
    fn reuses(pool: &Pool, age_ms: u64) -> bool {
        let since = pool.idle().connections.last().unwrap().since;
        let now = since + Duration::from_millis(age_ms);
        pool.take(true, now).is_some()
    }

    #[tokio::test]
    async fn the_idle_timeout_is_learned_from_a_closed_connection() {
        let pool = Pool::default();
        let _open = put(&pool, None).await;
        assert!(reuses(&pool, 3_900));
        drop(put(&pool, None).await);
        while pool.idle().connections[0].link.is_silent(true) {
            tokio::task::yield_now().await;
        }
        assert!(!reuses(&pool, 2_900));
        for (age_ms, reused) in [(1_400, true), (1_500, false)] {
            let _open = put(&pool, None).await;
            assert_eq!(reuses(&pool, age_ms), reused);
        }
    }

    #[tokio::test]
    async fn an_announced_idle_timeout_is_respected() {
        for (seconds, age_ms, reused) in [(2, 1_500, true), (2, 1_700, false), (60, 4_000, false)] {
            let pool = Pool::default();
            let _open = put(&pool, Some(Duration::from_secs(seconds))).await;
            assert_eq!(reuses(&pool, age_ms), reused, "{seconds} s");
        }
    }
}
