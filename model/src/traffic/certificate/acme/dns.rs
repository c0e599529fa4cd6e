//! Where the records of DNS-01 challenges are published, if the ingresses do not serve them.

use std::sync::Arc;

use fleet_wire::Wire;

#[derive(Clone, Debug, PartialEq, Eq, Wire)]
pub struct Provider {
    #[wire(1)]
    pub api: Api,
    /// The token or TSIG secret, encrypted with the cluster key.
    #[wire(2)]
    pub sealed_secret: Arc<[u8]>,
    /// Finds zones and their name servers. Empty for the resolver of the node.
    #[wire(3)]
    pub resolver: String,
}

#[derive(Clone, Debug, PartialEq, Eq, Wire)]
pub enum Api {
    #[wire(1)]
    Cloudflare { url: String },
    #[wire(2)]
    Rfc2136 {
        #[wire(1)]
        server: String,
        #[wire(2)]
        key_name: String,
        #[wire(3)]
        algorithm: String,
    },
}
