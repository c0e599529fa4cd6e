//! Limits on the resources that clients and upstreams can use.
//!
//! The constants are fixed. Other limits are settings of the node or of an environment.

pub(crate) mod allowlist;
pub(crate) mod connection_limits;
pub(crate) mod env_limits;
pub(crate) mod per_ip;
pub(crate) mod quota;
pub(crate) mod rate_limit;
pub(crate) mod retry_budget;
pub(crate) mod slots;

use std::time::Duration;

use fleet_network::sockets::Keepalive;

use crate::config::IngressTimeouts;

/// A larger request head gets 431.
pub(crate) const MAX_HEAD_BYTES: usize = 64 << 10;
/// A request with more headers gets 431. The limit also applies to responses.
pub(crate) const MAX_HEADERS: usize = 100;
/// The time from the first byte of a request head to its last. A slower client is an attacker or
/// has a broken network.
pub(crate) const HEAD_TIMEOUT: Duration = Duration::from_secs(10);
/// The timeout between two reads of a request body. A phone that briefly loses its network recovers
/// within this time.
pub(crate) const BODY_TIMEOUT: Duration = Duration::from_secs(30);
/// The timeout between two writes to a client, like nginx's `send_timeout`.
pub(crate) const SEND_TIMEOUT: Duration = Duration::from_secs(60);

/// The timeouts in effect, both fixed and configured. Tests use shorter ones.
#[derive(Clone, Copy, Debug)]
pub struct Timeouts {
    /// Between two reads of a request body.
    pub body: Duration,
    /// Between two writes of a response.
    pub send: Duration,
    /// For a client connection without requests.
    pub idle: Duration,
    /// For a trusted proxy's connection without requests.
    pub proxy_idle: Duration,
    /// When the ingress stops: the delay between failing the health checks of an external load
    /// balancer and closing the listeners.
    pub stop_delay: Duration,
    /// For a balancer's TCP connection without data.
    pub tcp_idle: Duration,
    /// For a balancer's UDP flow without datagrams.
    pub udp_idle: Duration,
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
            tcp_idle: TCP_IDLE_TIMEOUT,
            udp_idle: UDP_IDLE_TIMEOUT,
        }
    }
}

/// The limits for the total bytes of all buffered request bodies.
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
/// A longer request body is not buffered, so that one upload cannot take all the space.
pub(crate) const MAX_BODY_ON_DISK: u64 = 1 << 30;

/// TCP keepalive for clients. It detects an idle client, such as one that waits for events, that
/// has lost its network.
pub(crate) const CLIENT_KEEPALIVE: Keepalive = Keepalive {
    idle: Duration::from_secs(75),
    interval: Duration::from_secs(15),
    probes: 4,
};

/// A client that has closed its side is dropped once nothing has been written to it for this long,
/// even if the ingress has not read all its input.
pub(crate) const HALF_CLOSED_TIMEOUT: Duration = Duration::from_secs(30);
/// The limit for all listeners together. Further connections wait in the backlog.
pub(crate) const MAX_CLIENT_CONNECTIONS: usize = 50_000;

/// The requests and TCP connections of one environment that may wait for an upstream. During the
/// pause of a move they wait for up to a minute, and must not use up the connections of others.
pub(crate) const MAX_HELD_REQUESTS: usize = 10_000;

/// The concurrent HTTP/2 streams of a connection, and the initial stream and connection windows.
pub(crate) const MAX_STREAMS: u32 = 100;
pub(crate) const STREAM_WINDOW: u32 = 64 << 10;
pub(crate) const CONNECTION_WINDOW: u32 = 1 << 20;
/// The size to which a stream's window can grow. It is the most that Linux lets a TCP sender have
/// in flight by default.
pub(crate) const MAX_STREAM_WINDOW: u32 = 4 << 20;
/// The total number of bytes by which the windows of all connections can grow.
pub(crate) const MAX_WINDOW_GROWTH: u64 = 256 << 20;
/// The maximum number of streams that a client may reset before they are accepted. More cause
/// GOAWAY (Rapid Reset attack).
pub(crate) const MAX_PENDING_RESETS: usize = MAX_STREAMS as usize;
/// The maximum number of streams that the server resets because of client errors (MadeYouReset
/// attack).
pub(crate) const MAX_LOCAL_RESETS: usize = 1024;
/// The frames that one connection reads before it yields. tokio's cooperative budget counts reads,
/// and one read can contain hundreds of small frames, which would take milliseconds.
pub(crate) const FRAMES_PER_YIELD: u32 = 64;
/// The interval of pings to an idle HTTP/2 client, and the timeout for its reply.
pub(crate) const PING_INTERVAL: Duration = Duration::from_secs(20);

/// How long WebSockets stay open after this process begins to drain. It is also the default for how
/// long they stay open after their upstream is removed from the route table.
pub(crate) const DRAIN_TIMEOUT: Duration = Duration::from_secs(30);
/// How long an ingress process waits for requests in flight after another has replaced it. The new
/// process serves meanwhile, so letting downloads and event streams finish only costs memory.
pub(crate) const RETIRE_TIMEOUT: Duration = Duration::from_secs(3_600);
/// How long a closing connection waits for its peer: for a lingering close, and for the WebSocket
/// closing handshake.
pub(crate) const LINGER_TIMEOUT: Duration = Duration::from_secs(2);

/// The timeout for a TLS handshake with an upstream. The app itself must respond, and all its
/// workers may be busy.
pub(crate) const UPSTREAM_HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(30);
/// After this time, a retryable request starts to check whether the upstream's machine is
/// reachable. Nearly all responses arrive sooner.
pub(crate) const SLOW_RESPONSE: Duration = Duration::from_millis(500);
/// How long the upstream's machine may leave packets unacknowledged before the request is retried
/// elsewhere: three or four retransmissions. A machine that is only busy still acknowledges them.
pub(crate) const TCP_USER_TIMEOUT: Duration = Duration::from_secs(3);
/// The timeout for an idle upstream connection. It is below the 5 s after which Node.js and uvicorn
/// close one, because a non-idempotent request fails if the upstream closes the connection just as
/// the request is sent.
pub(crate) const UPSTREAM_IDLE_TIMEOUT: Duration = Duration::from_secs(4);
/// The idle timeout is lowered for upstreams that close connections sooner, but not below this
/// value, so that busy connections are still reused.
pub(crate) const MIN_UPSTREAM_IDLE_TIMEOUT: Duration = Duration::from_millis(100);
/// The response bytes that are read ahead of the client. This bounds the response head, and the
/// memory of each stream.
pub(crate) const UPSTREAM_BUFFER: usize = 64 << 10;
/// An upstream that sends this many 1xx responses to one request is treated as failed.
pub(crate) const MAX_INTERIM_RESPONSES: u8 = 32;
/// The connection window for HTTP/2 upstreams: the largest possible value (RFC 9113, 6.9.1). The
/// stream windows already bound the memory, and a smaller value would let stalled clients block
/// other streams. h2 also derives its limit on queued small frames from this window, and closes the
/// connection when that limit is exceeded.
pub(crate) const UPSTREAM_WINDOW: u32 = (1 << 31) - 1;
/// How much of a request body is kept until the response begins, in case an HTTP/2 upstream refuses
/// the stream.
pub(crate) const MAX_REPLAYED_BODY: usize = 256 << 10;
/// How long an upstream's machine may leave packets unacknowledged on a shared HTTP/2 connection.
pub(crate) const HTTP2_TCP_USER_TIMEOUT: Duration = Duration::from_secs(30);
/// The maximum number of idle connections to one upstream.
pub(crate) const MAX_IDLE_CONNECTIONS: usize = 256;

/// The TCP connections of all balancers, and separately their UDP flows. They do not count towards
/// [`MAX_CLIENT_CONNECTIONS`], so that they cannot displace HTTP.
pub(crate) const MAX_BALANCER_CONNECTIONS: usize = 20_000;
/// A balancer's TCP connection is closed after this time without data, as on the Convox platform.
pub(crate) const TCP_IDLE_TIMEOUT: Duration = Duration::from_secs(3_600);
/// A UDP flow ends after this time without datagrams. NATs use the same timeout (RFC 4787, REQ-5),
/// so protocols send keepalives more often.
pub(crate) const UDP_IDLE_TIMEOUT: Duration = Duration::from_secs(120);
/// The datagrams that wait for one flow's socket, and the bytes that wait for all of them.
pub(crate) const MAX_QUEUED_DATAGRAMS: usize = 1_024;
pub(crate) const MAX_QUEUED_DATAGRAM_BYTES: u64 = 32 << 20;
