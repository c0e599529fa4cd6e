//! Outbound traffic of containers: a veth pair each, masquerading, and name resolution.
//!
//! All state is in the kernel, so several nodes can share a machine and a killed process leaves
//! nothing to release. All functions block. See docs/reference/containers.md.

mod dns;
mod firewall;
mod forwarding;
mod iptables;
pub(crate) mod links;
pub mod listeners;
pub(crate) mod namespace;
pub(crate) mod netlink;
mod nftables;
pub mod port_filter;
mod program;
mod range;
pub(crate) mod routes;
mod ruleset;
pub(crate) mod short_path;
mod veth;

use std::io;
use std::net::Ipv4Addr;

use fleet_model::network::Network;
use serde::{Deserialize, Serialize};

pub use dns::{hosts, resolv_conf};

/// Prefix of the machine's end of each veth pair. Firewall rules match it instead of addresses, so
/// they are the same for every container, node and range.
const INTERFACE_PREFIX: &str = "vfleet";

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Settings {
    /// IPv4 network for containers, in CIDR notation. `None` selects one that no route overlaps.
    pub range: Option<String>,
    #[serde(default)]
    pub allow_link_local: bool,
}

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error(
        "container network {0:?} is invalid; use a unicast IPv4 network from /8 to /30, such as 10.231.0.0/16"
    )]
    InvalidRange(String),
    #[error(
        "container network {range} overlaps the route to {route} on {interface}; set `container_network` to an unused range"
    )]
    RangeInUse {
        range: Network,
        route: Network,
        interface: String,
    },
    #[error("container network {0} has no free address; set `container_network` to a larger range")]
    RangeFull(Network),
    #[error("{program} is not installed; run `apt install {package}` or the equivalent")]
    NotInstalled {
        program: &'static str,
        package: &'static str,
    },
    #[error("`{command}` failed: {message}")]
    Command { command: String, message: String },
    #[error(
        "firewall chain `{chain}` cannot be updated ({cause}); allow forwarding from and to the interfaces {INTERFACE_PREFIX}* there"
    )]
    Chain { chain: String, cause: Box<Error> },
    #[error("cannot {action}: {cause}")]
    Io { action: String, cause: io::Error },
}

impl Error {
    fn io(action: impl Into<String>) -> impl FnOnce(io::Error) -> Self {
        |cause| Self::Io {
            action: action.into(),
            cause,
        }
    }
}

/// Connects the network namespace of `pid` to the machine's and returns the container's address.
///
/// The kernel removes the veth pair with the namespace. After a firewall error the pair stays, so
/// [`maintain`] reports the error and completes the setup when it can.
pub fn attach(settings: &Settings, pid: u32) -> Result<Ipv4Addr, Error> {
    let (range, routes) = prerequisites(settings)?;
    let address = veth::create(range, &routes, pid, settings.allow_link_local)?;
    firewall::reconcile()?;
    Ok(address)
}

/// Restores missing firewall rules and returns a status line. Cheap if nothing has changed.
pub fn maintain(settings: &Settings) -> Result<String, String> {
    // Restore the rules first, because running containers need them even if no new container can be
    // attached.
    firewall::reconcile_if_changed()?;
    let (range, _) = prerequisites(settings).map_err(|error| error.to_string())?;
    let warning = match dns::has_server(&resolv_conf(false)) {
        true => "",
        false => "; no DNS: add an IPv4 name server that is not on loopback to /etc/resolv.conf",
    };
    Ok(format!("{range}, masqueraded{warning}"))
}

/// If the machine has no container left, removes the firewall rules and turns off the IP forwarding
/// that was turned on for containers.
pub fn cleanup() {
    if let Err(error) = firewall::remove_if_unused() {
        tracing::warn!(%error, "could not remove the firewall rules for containers");
    }
}

fn prerequisites(settings: &Settings) -> Result<(Network, Vec<routes::Route>), Error> {
    program::IP.path()?;
    program::NFT.path()?;
    let routes = routes::list().map_err(Error::io("read the routing table"))?;
    Ok((range::select(settings.range.as_deref(), &routes)?, routes))
}
