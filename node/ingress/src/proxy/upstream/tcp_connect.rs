//! Opens TCP and TLS connections to upstreams.
//!
//! If a machine loses power or its network, TCP retransmits for about fifteen minutes before it
//! fails. A retryable request need not wait that long, because a running kernel acknowledges data
//! and keepalive probes however busy the upstream is. So a slow retryable request sets a TCP user
//! timeout (`ClientConn::set_tcp_user_timeout`), and is retried elsewhere when that expires. Other
//! requests keep the TCP default: an upload or event stream cannot be repeated, and the network may
//! recover.

use std::time::Duration;

use fleet_proto::internal::backend::Protocol;
use fleet_trust::AppStream;
use rustix::net::sockopt;
use tokio::net::TcpStream;

use super::error::ConnectError;
use super::handoff::Handoff;
use crate::limit;
use crate::net::address::Address;
use crate::net::maybe_tls::MaybeTls;

const KEEPALIVE_IDLE: Duration = Duration::from_secs(2);
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(1);
/// Without a TCP user timeout, a connection fails after half a minute of unanswered probes.
const KEEPALIVE_PROBES: u32 = 30;

pub(crate) type UpstreamSocket = MaybeTls<AppStream>;

impl UpstreamSocket {
    /// Connects, and performs the TLS handshake if `protocol` has one.
    pub(crate) async fn connect(
        address: &Address,
        protocol: Protocol,
        handoff: &Handoff,
    ) -> Result<Self, ConnectError> {
        let tcp = connect(address, handoff).await?;
        if !matches!(protocol, Protocol::Http1Tls | Protocol::Http2Tls) {
            return Ok(Self::Plain(tcp));
        }
        let address = address.to_string();
        let handshake = AppStream::connect(tcp, &address, protocol == Protocol::Http2Tls);
        // Boxed, so that the TLS state does not enlarge the future of plain connections.
        let handshake = Box::pin(handshake);
        let stream = tokio::time::timeout(limit::UPSTREAM_HANDSHAKE_TIMEOUT, handshake).await??;
        Ok(Self::Tls(Box::new(stream)))
    }

    pub(crate) fn tcp(&self) -> &TcpStream {
        match self {
            Self::Plain(tcp) => tcp,
            Self::Tls(stream) => stream.tcp(),
        }
    }
}

/// Connects with `TCP_NODELAY` and keepalive probes. For a container on this node, `handoff`
/// obtains a socket that is already connected inside the container.
pub(crate) async fn connect(
    address: &Address,
    handoff: &Handoff,
) -> Result<TcpStream, ConnectError> {
    let connect = async {
        match handoff.connect(address).await {
            Some(stream) => Ok(stream),
            None => address.connect().await,
        }
    };
    let stream = tokio::time::timeout(limit::CONNECT_TIMEOUT, connect).await??;
    stream.set_nodelay(true)?;
    for set in [
        sockopt::set_socket_keepalive(&stream, true),
        sockopt::set_tcp_keepidle(&stream, KEEPALIVE_IDLE),
        sockopt::set_tcp_keepintvl(&stream, KEEPALIVE_INTERVAL),
        sockopt::set_tcp_keepcnt(&stream, KEEPALIVE_PROBES),
    ] {
        set.map_err(std::io::Error::from)?;
    }
    Ok(stream)
}
