//! The address of one port of a frontend.

use std::{fmt, net::SocketAddr, str::FromStr};

use fleet_local::config::{Endpoint, EndpointError};
use fleet_model::ids::{FrontendId, NodeId};

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Address {
    /// As its node has reported it. A host name is resolved for each new connection.
    pub(crate) endpoint: Endpoint,
    /// `None` for a port of this machine.
    pub(crate) owner: Option<(NodeId, FrontendId)>,
}

impl Address {
    /// Adds where the frontend runs. Node 0 means that this is unknown.
    #[must_use]
    pub fn on(self, node: u64, frontend: u64) -> Self {
        Self {
            owner: (node != 0).then_some((NodeId(node), FrontendId(frontend))),
            ..self
        }
    }
}

impl FromStr for Address {
    type Err = EndpointError;

    fn from_str(text: &str) -> Result<Self, EndpointError> {
        // An IPv6 address has several spellings, which must compare equal.
        let canonical = text.parse::<SocketAddr>().map(Endpoint::try_from);
        Ok(Self {
            endpoint: canonical.unwrap_or_else(|_| text.parse())?,
            owner: None,
        })
    }
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.endpoint.fmt(f)
    }
}
