//! The TCP connection beneath an exchange with a frontend.
//!
//! A machine that loses its power or its network says nothing, and TCP asks for some fifteen
//! minutes before it believes that. A request that may be repeated need not wait so long: the
//! kernel of a living machine acknowledges what was sent, and answers keep-alive probes, however
//! busy the frontend is. So once such a request has waited a while, silence of the *kernel* over
//! there ends the connection (`Link::bear`), and the request goes elsewhere. All others keep TCP's
//! patience: a broken upload or event stream cannot be sent again, and the network may come back.

use std::time::Duration;

use rustix::net::sockopt;
use tokio::net::TcpStream;

use super::error::ConnectError;
use super::handoff::Handoff;
use crate::limit;
use crate::net::address::Address;

/// From when, and how often, the kernel over there is asked whether it lives while nothing moves.
const KEEPALIVE_IDLE: Duration = Duration::from_secs(2);
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(1);
/// Unanswered probes that end a connection on which silence is borne: half a minute of them.
const KEEPALIVE_PROBES: u32 = 30;

/// A connection to a frontend, set up for short messages and to notice a machine that is gone.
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
