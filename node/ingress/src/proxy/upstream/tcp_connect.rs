//! Opens TCP and TLS connections to upstreams.
//!
//! If a machine loses power or its network, TCP retransmits for about fifteen minutes before it
//! fails. A retryable request need not wait that long, because a running kernel acknowledges data
//! and keepalive probes however busy the upstream is. So a slow retryable request sets a TCP user
//! timeout (`ClientConn::set_tcp_user_timeout`), and is retried elsewhere when that expires. Other
//! requests keep the TCP default: an upload or event stream cannot be repeated, and the network may
//! recover.

use std::pin::pin;
use std::time::Duration;

use fleet_network::sockets::{CONNECT_TIMEOUT, FAILOVER_TIMEOUT, Keepalive};
use fleet_network::{Dialer, Stream};
use fleet_proto::internal::backend::Protocol;
use fleet_trust::AppStream;
use tokio::time::timeout;
use tokio_util::either::Either;

use super::ConnectionPool;
use super::error::ConnectError;
use crate::limit;
use crate::route::upstream::Upstream;

/// Without a TCP user timeout, a connection fails after half a minute of unanswered probes.
pub(crate) const KEEPALIVE: Keepalive = Keepalive {
    idle: Duration::from_secs(2),
    interval: Duration::from_secs(1),
    probes: 30,
};

/// Returns whether the caller can try another upstream now. If so, this attempt ends.
pub(crate) type CanFailOver<'a> = &'a (dyn Fn() -> bool + Sync);

/// A plain stream, or one with TLS.
pub(crate) type UpstreamSocket = Either<Stream, Box<AppStream<Stream>>>;

/// Connects, and performs the TLS handshake if the upstream's protocol has one.
pub(crate) async fn open_socket(
    upstream: &Upstream<ConnectionPool>,
    dialer: &Dialer,
    can_fail_over: CanFailOver<'_>,
) -> Result<UpstreamSocket, ConnectError> {
    let stream = connect(upstream, dialer, can_fail_over).await?;
    let protocol = upstream.protocol;
    if !matches!(protocol, Protocol::Http1Tls | Protocol::Http2Tls) {
        return Ok(Either::Left(stream));
    }
    let address = upstream.address.to_string();
    let handshake = AppStream::connect(stream, &address, protocol == Protocol::Http2Tls);
    // Boxed, so that the TLS state does not enlarge the future of plain connections.
    let handshake = Box::pin(handshake);
    let stream = timeout(limit::UPSTREAM_HANDSHAKE_TIMEOUT, handshake).await??;
    Ok(Either::Right(Box::new(stream)))
}

/// Returns the stream below TLS.
pub(crate) fn transport(socket: &UpstreamSocket) -> &Stream {
    match socket {
        Either::Left(stream) => stream,
        Either::Right(tls) => tls.inner(),
    }
}

/// Gives up early only if there is another upstream, or this one is known to be gone. A slow
/// upstream may just be busy, and each abandoned handshake with its gateway would add to its load.
pub(crate) async fn connect(
    upstream: &Upstream<ConnectionPool>,
    dialer: &Dialer,
    can_fail_over: CanFailOver<'_>,
) -> Result<Stream, ConnectError> {
    let is_gone = || upstream.is_withdrawn() || !dialer.reach().has(&upstream.address);
    let mut connecting = pin!(dialer.connect(&upstream.address));
    let mut waited = Duration::ZERO;
    loop {
        let result = timeout(FAILOVER_TIMEOUT, &mut connecting).await;
        waited += FAILOVER_TIMEOUT;
        if result.is_ok() || waited >= CONNECT_TIMEOUT || can_fail_over() || is_gone() {
            return Ok(result??);
        }
    }
}
