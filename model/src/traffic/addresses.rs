//! What the cluster stores for `fleet cluster dns`. `plan::addresses` decides about the records.

use std::{collections::BTreeMap, net::IpAddr};

use fleet_wire::Wire;

use super::certificate::acme::dns::Provider;
use crate::ids::NodeId;

/// The A and AAAA records that lead visitors to the ingresses.
#[derive(Clone, Debug, PartialEq, Eq, Wire)]
pub struct AddressRecords {
    #[wire(1)]
    pub provider: Provider,
    /// The only values that fleet adds and removes. An address that no ingress has any more stays,
    /// with the node 0, until no record has it.
    #[wire(2)]
    pub addresses: BTreeMap<String, NodeId>,
    #[wire(3, unhashed)]
    pub failure: Option<String>,
}

/// Whether an address cannot be reached from the internet.
#[must_use]
pub fn is_private(address: IpAddr) -> bool {
    match address {
        // 100.64.0.0/10 is the shared address space of RFC 6598.
        IpAddr::V4(ip) => {
            ip.is_private()
                || ip.is_link_local()
                || matches!(ip.octets(), [0 | 127 | 224.., ..] | [100, 64..128, ..])
        }
        // All public unicast addresses are in 2000::/3.
        IpAddr::V6(ip) => ip.segments()[0] >> 13 != 1,
    }
}
