//! What one client may take. What operators can change are settings of the node and of environments.

pub(crate) mod allowlist;
pub(crate) mod connection_limits;
pub(crate) mod env_limits;
pub(crate) mod per_ip;
pub(crate) mod quota;
pub(crate) mod rate_limit;
pub(crate) mod retry_budget;

use std::time::Duration;

use crate::config::IngressTimeouts;

/// Bytes of a request head; beyond it 431.
pub(crate) const MAX_HEAD_BYTES: usize = 64 << 10;
/// Headers of a request; beyond it 431. A frontend's response has no more either.
pub(crate) const MAX_HEADERS: usize = 100;
/// From a head's first byte to its last. Slower is an attack or a broken path.
pub(crate) const HEAD_TIMEOUT: Duration = Duration::from_secs(10);
/// Between two pieces of a request's body, while its frontend waits for them: a phone that loses
/// its network for a moment comes back within it.
pub(crate) const BODY_TIMEOUT: Duration = Duration::from_secs(30);
/// Between two pieces of a response, while they wait for the client: nginx's `send_timeout`.
pub(crate) const SEND_TIMEOUT: Duration = Duration::from_secs(60);
/// How long clients are waited for that owe something; tests wait less long.
#[derive(Clone, Copy, Debug)]
pub struct Timeouts {
    /// Between two pieces of a request's body.
    pub body: Duration,
    /// Between two pieces of a response.
    pub send: Duration,
    /// A client connection without requests.
    pub idle: Duration,
    /// The same for a trusted proxy.
    pub proxy_idle: Duration,
    /// From failing health checks to closing the listeners.
    pub stop_delay: Duration,
}

impl Default for Timeouts {
    fn default() -> Self {
        IngressTimeouts::default().into()
    }
}

impl From<IngressTimeouts> for Timeouts {
    fn from(configured: IngressTimeouts) -> Self {
        Self {
            idle: configured.client_idle(),
            proxy_idle: configured.proxy_idle(),
            stop_delay: configured.stop_delay(),
            body: BODY_TIMEOUT,
            send: SEND_TIMEOUT,
        }
    }
}

/// Bytes of all buffered request bodies together.
#[derive(Clone, Copy, Debug)]
pub struct BufferLimits {
    pub memory: u64,
    pub disk: u64,
}

impl Default for BufferLimits {
    fn default() -> Self {
        Self {
            memory: 64 << 20,
            disk: 4 << 30,
        }
    }
}

/// A longer request body is buffered on disk.
pub(crate) const MAX_BODY_IN_MEMORY: u64 = 256 << 10;
/// A longer one is not buffered, so that one upload cannot take all the space.
pub(crate) const MAX_BODY_ON_DISK: u64 = 1 << 30;

/// A client that waits for events in silence is asked by the kernel whether it is there, this often after so
/// long, and given up when it has not said so to that many questions: it lost its network.
pub(crate) const CLIENT_KEEPALIVE_IDLE: Duration = Duration::from_secs(75);
pub(crate) const CLIENT_KEEPALIVE_INTERVAL: Duration = Duration::from_secs(15);
pub(crate) const CLIENT_KEEPALIVE_PROBES: u32 = 4;
/// A client that has hung up and is sent nothing for so long is gone, though bytes of his are left to read.
pub(crate) const HALF_CLOSED_TIMEOUT: Duration = Duration::from_secs(30);
/// Client connections at once, over all listeners. More wait in the backlog.
pub(crate) const MAX_CLIENT_CONNECTIONS: usize = 50_000;

/// HTTP/2 streams of one client at once, and the initial windows of each and of all.
pub(crate) const MAX_STREAMS: u32 = 100;
pub(crate) const STREAM_WINDOW: u32 = 64 << 10;
pub(crate) const CONNECTION_WINDOW: u32 = 1 << 20;
/// What a stream's window can grow to: the most that Linux lets a TCP sender have in flight by default.
pub(crate) const MAX_STREAM_WINDOW: u32 = 4 << 20;
/// What the windows of all connections together can grow by.
pub(crate) const MAX_WINDOW_GROWTH: u64 = 256 << 20;
/// Streams reset by a client before we looked at them; beyond it GOAWAY (rapid reset).
pub(crate) const MAX_PENDING_RESETS: usize = MAX_STREAMS as usize;
/// Streams we reset ourselves because the client provoked it (MadeYouReset).
pub(crate) const MAX_LOCAL_RESETS: usize = 1024;
/// Frames of one connection that are looked at before the others have their turn: small ones, which is
/// what floods are made of, take some milliseconds. The runtime counts reads, of which each may hold
/// hundreds of them.
pub(crate) const FRAMES_PER_YIELD: u32 = 64;
/// A silent HTTP/2 client is asked whether it is alive this often, and has as long to answer.
pub(crate) const PING_INTERVAL: Duration = Duration::from_secs(20);

/// Requests in flight have this long to end once their frontend has to go, where the manifest says nothing, and
/// WebSockets to last then or once this process has to go.
pub(crate) const DRAIN_TIMEOUT: Duration = Duration::from_secs(30);
/// Requests in flight have this long once this process has to go. Another one serves meanwhile: what it costs to
/// let a download or an event stream end is some memory.
pub(crate) const RETIRE_TIMEOUT: Duration = Duration::from_secs(3_600);
/// For the last words to both sides of a WebSocket that has to end, and what they say to that.
pub(crate) const LINGER_TIMEOUT: Duration = Duration::from_secs(2);

/// To a frontend. It is near and listens, or it is as good as gone.
pub(crate) const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// A request that may be repeated and has waited so long is worth a look whether the frontend's
/// machine still acknowledges anything. Nearly all are answered before.
pub(crate) const SLOW_RESPONSE: Duration = Duration::from_millis(500);
/// How long that machine may acknowledge nothing, before such a request is sent elsewhere: three or
/// four retransmissions. A busy machine acknowledges all the same; only one that is gone does not.
pub(crate) const TCP_USER_TIMEOUT: Duration = Duration::from_secs(3);
/// An unused connection to a frontend. Shorter than the 5 s after which the servers of Node.js
/// and uvicorn close theirs: a request that meets a close can be lost if it is not idempotent.
pub(crate) const UPSTREAM_IDLE_TIMEOUT: Duration = Duration::from_secs(4);
/// The shortest that this time becomes for a frontend that closes sooner. Busy connections are still reused.
pub(crate) const MIN_UPSTREAM_IDLE_TIMEOUT: Duration = Duration::from_millis(100);
/// Of a frontend's response, what is read before the client has taken some: bounds the head, and
/// what each of many streams of one client can hold.
pub(crate) const UPSTREAM_BUFFER: usize = 64 << 10;
/// Heads (1xx) that only say that there will be a response to one request; with this many there is none.
pub(crate) const MAX_INTERIM_RESPONSES: u8 = 32;
/// What all streams of a connection to a frontend may hold together: each has its own bound, and clients who
/// take nothing shall not stop the others. The largest there is (RFC 9113, 6.9.1), because the library also
/// measures small frames that wait to be read by it, and ends the connection of all when they are too many.
pub(crate) const UPSTREAM_WINDOW: u32 = (1 << 31) - 1;
/// How much of a request body is kept until the response begins, in case an HTTP/2 upstream refuses the stream.
pub(crate) const MAX_REPLAYED_BODY: usize = 256 << 10;
/// How long the machine of a frontend may acknowledge nothing on a connection that many share.
pub(crate) const HTTP2_TCP_USER_TIMEOUT: Duration = Duration::from_secs(30);
/// Unused connections kept per frontend.
pub(crate) const MAX_IDLE_CONNECTIONS: usize = 256;
