//! The messages on a connection to a gateway. ALPN selects the version of this protocol.
//!
//! The client sends a [`Request`], and nothing more until it has the [`Answer`]. A connection whose
//! request was denied, or whose stream has ended in both directions, can carry another request.

use std::io;

use fleet_model::ids::{FrontendId, NodeId};
use fleet_wire::Wire;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Wire)]
pub(crate) enum Request {
    /// A TCP stream to a port of the node.
    #[wire(1)]
    Stream(#[wire(1)] FrontendId, #[wire(2)] u16),
    /// A TCP stream to a port in a container that its manifest does not declare.
    #[wire(2)]
    AnyPort(#[wire(1)] FrontendId, #[wire(2)] u16),
    /// UDP flows to a port of the node, until the connection closes.
    #[wire(3)]
    Flows(#[wire(1)] FrontendId, #[wire(2)] u16),
    /// Only tests the path.
    #[wire(4)]
    Ping,
    /// [`Signal`]s, until the connection closes. It also shows that the direct path works.
    #[wire(5)]
    Signals,
    /// A stream with the file of this number in the directory of offered artefacts.
    #[wire(6)]
    Artefact(u64),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Wire)]
pub(crate) struct Answer {
    #[wire(1)]
    pub(crate) verdict: Verdict,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Wire)]
pub(crate) enum Verdict {
    #[wire(1)]
    Connected,
    /// The frontend does not run here, or does not listen.
    #[wire(2)]
    Refused,
    #[wire(3)]
    Forbidden,
}

impl Verdict {
    pub(crate) fn check(self) -> io::Result<()> {
        match self {
            Self::Connected => Ok(()),
            Self::Refused => Err(io::ErrorKind::ConnectionRefused.into()),
            Self::Forbidden => Err(io::ErrorKind::PermissionDenied.into()),
        }
    }
}

/// Identifies a TCP connection that a gateway waits for. It grants nothing, because a TLS handshake
/// between the two ends follows.
pub(crate) type Token = u64;

/// Precedes the token on a new TCP connection. No TLS record starts with it.
pub(crate) const CALL_BACK: u8 = 0;

/// Sets up a path to a node that accepts no connections.
#[derive(Clone, Copy, Debug, Wire)]
pub(crate) enum Signal {
    /// To the client: connect to this gateway again, and send `token`.
    #[wire(1)]
    CallBack {
        #[wire(1)]
        token: Token,
        /// The token of the client's own [`Self::Relay`]. Without one, the client is the TLS server.
        #[wire(2)]
        relayed: Option<Token>,
    },
    /// To a control node: have both nodes call back, and join the two connections.
    #[wire(2)]
    Relay {
        #[wire(1)]
        token: Token,
        #[wire(2)]
        to: NodeId,
    },
}
