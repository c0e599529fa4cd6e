//! The key `addresses`: names under which templates find the public URL or host of a service.

use std::collections::BTreeMap;

use fleet_wire::Wire;

use crate::ids::ServiceName;

#[derive(Clone, Debug, Default, PartialEq, Eq, Wire)]
pub struct Addresses {
    #[wire(1)]
    pub by_name: BTreeMap<String, Address>,
    /// The URLs of the host `*` for HTTP and HTTPS. Set when the build is created, because the state
    /// does not have the ports of the ingress.
    #[wire(2)]
    pub base_urls: (String, String),
}

#[derive(Clone, Debug, PartialEq, Eq, Wire)]
pub struct Address {
    #[wire(1)]
    pub service: ServiceName,
    /// Otherwise it has neither a scheme nor a port.
    #[wire(2)]
    pub is_url: bool,
    /// Empty, or begins with a slash.
    #[wire(3)]
    pub path: String,
    /// Set when a release is loaded.
    #[wire(4)]
    pub value: Option<String>,
}

impl Addresses {
    /// Before a release is loaded, returns the entry as it is written, so that checks do not take
    /// the name for unset.
    pub(super) fn value(&self, name: &str) -> Option<String> {
        let address = self.by_name.get(name)?;
        let part = if address.is_url { "url" } else { "host" };
        let written = || format!("{}.{part}{}", address.service, address.path);
        Some(address.value.clone().unwrap_or_else(written))
    }
}
