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

use super::address::Address;
use super::handoff::Handoff;
use super::limits;
use super::upstream::ConnectError;

/// From when, and how often, the kernel over there is asked whether it lives while nothing moves.
const PROBED_AFTER: Duration = Duration::from_secs(2);
const PROBED_EVERY: Duration = Duration::from_secs(1);
/// Unanswered probes that end a connection on which silence is borne: half a minute of them.
const PROBES: u32 = 30;

/// A connection to a frontend, set up for short messages and to notice a machine that is gone.
pub(super) async fn connect(
    address: &Address,
    handoff: &Handoff,
) -> Result<TcpStream, ConnectError> {
    let connect = async {
        match handoff.connect(address).await {
            Some(stream) => Ok(stream),
            None => address.connect().await,
        }
    };
    let stream = tokio::time::timeout(limits::CONNECT_TIME, connect).await??;
    stream.set_nodelay(true)?;
    for set in [
        sockopt::set_socket_keepalive(&stream, true),
        sockopt::set_tcp_keepidle(&stream, PROBED_AFTER),
        sockopt::set_tcp_keepintvl(&stream, PROBED_EVERY),
        sockopt::set_tcp_keepcnt(&stream, PROBES),
    ] {
        set.map_err(std::io::Error::from)?;
    }
    Ok(stream)
}
