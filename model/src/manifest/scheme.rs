//! The ports that speak HTTP or gRPC.

use derive_more::Display;
use fleet_wire::Wire;

/// The port and protocol of a service. A container with its own network namespace listens on
/// `number`. Other frontends get a port of the node instead. The variable `PORT` has the actual
/// port.
#[derive(Clone, Debug, PartialEq, Eq, Wire)]
pub struct Port {
    #[wire(1)]
    pub scheme: Scheme,
    #[wire(2)]
    pub number: u16,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Wire, Display)]
#[display(rename_all = "kebab-case")]
pub enum Scheme {
    #[wire(1)]
    Http,
    #[wire(2)]
    Https,
    #[wire(3)]
    Grpc,
    /// gRPC over TLS.
    #[wire(4)]
    SecureGrpc,
}

impl Scheme {
    pub const ALL: [Self; 4] = [Self::Http, Self::Https, Self::Grpc, Self::SecureGrpc];

    #[must_use]
    pub fn uses_tls(self) -> bool {
        matches!(self, Self::Https | Self::SecureGrpc)
    }
}
