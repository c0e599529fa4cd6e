//! Opens TCP and TLS connections to upstreams.
//!
//! If a machine loses power or its network, TCP retransmits for about fifteen minutes before it
//! fails. A retryable request need not wait that long, because a running kernel acknowledges data
//! and keepalive probes however busy the upstream is. So a slow retryable request sets a TCP user
//! timeout (`ClientConn::set_tcp_user_timeout`), and is retried elsewhere when that expires. Other
//! requests keep the TCP default: an upload or event stream cannot be repeated, and the network may
//! recover.

use std::time::Duration;

use fleet_network::{Address, Dialer, Stream, sockets::Keepalive};
use fleet_proto::internal::backend::Protocol;
use fleet_trust::AppStream;

use super::error::ConnectError;
use crate::limit;
use crate::net::maybe_tls::MaybeTls;

/// Without a TCP user timeout, a connection fails after half a minute of unanswered probes.
pub(crate) const KEEPALIVE: Keepalive = Keepalive {
    idle: Duration::from_secs(2),
    interval: Duration::from_secs(1),
    probes: 30,
};

pub(crate) type UpstreamSocket = MaybeTls<AppStream<Stream>, Stream>;

impl UpstreamSocket {
    /// Connects, and performs the TLS handshake if `protocol` has one.
    pub(crate) async fn connect(
        address: &Address,
        protocol: Protocol,
        dialer: &Dialer,
    ) -> Result<Self, ConnectError> {
        let stream = connect(address, dialer).await?;
        if !matches!(protocol, Protocol::Http1Tls | Protocol::Http2Tls) {
            return Ok(Self::Plain(stream));
        }
        let address = address.to_string();
        let handshake = AppStream::connect(stream, &address, protocol == Protocol::Http2Tls);
        // Boxed, so that the TLS state does not enlarge the future of plain connections.
        let handshake = Box::pin(handshake);
        let stream = tokio::time::timeout(limit::UPSTREAM_HANDSHAKE_TIMEOUT, handshake).await??;
        Ok(Self::Tls(Box::new(stream)))
    }

    pub(crate) fn stream(&self) -> &Stream {
        match self {
            Self::Plain(stream) => stream,
            Self::Tls(tls) => tls.inner(),
        }
    }
}

pub(crate) async fn connect(address: &Address, dialer: &Dialer) -> Result<Stream, ConnectError> {
    Ok(tokio::time::timeout(limit::CONNECT_TIMEOUT, dialer.connect(address)).await??)
}
