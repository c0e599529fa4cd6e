//! The veth pair of a container.
//!
//! The machine's end is named after the container's address. The kernel rejects duplicate names,
//! so creating the interface allocates the address and removing it releases the address.

use std::net::Ipv4Addr;
use std::{fs, io};

use fleet_model::network::Network;

use super::program::IP;
use super::routes::{self, Route};
use super::{Error, INTERFACE_PREFIX, namespace, range};

const ETHERNET_MTU: u64 = 1500;
/// The fixed MAC address of the machine's end, which is the container's gateway. udev would replace
/// a random one, which would invalidate the container's ARP entry.
const GATEWAY_MAC: &str = "02:66:6c:65:65:74";
/// The interface group of the containers that must not reach link-local addresses. With the setting
/// on the interface, all nodes of a machine need the same firewall rules, and an upgrade does not
/// take the credentials from a running container.
pub(super) const NO_LINK_LOCAL_GROUP: u32 = 0x666c;

/// Creates and configures the pair for the container whose process is `pid`. Returns the
/// container's address, which is taken from `range`. `routes` are the routes of the machine.
pub(super) fn create(
    range: Network,
    routes: &[Route],
    pid: u32,
    allow_link_local: bool,
) -> Result<Ipv4Addr, Error> {
    let group = if allow_link_local {
        0
    } else {
        NO_LINK_LOCAL_GROUP
    };
    let mtu = uplink_mtu(routes);
    // The search starts at an offset derived from the pid, which makes collisions and the quick
    // reuse of an address rare.
    for (gateway, address) in range::pairs(range, pid) {
        let name = format!("{INTERFACE_PREFIX}{:08x}", address.to_bits());
        if routes.iter().any(|route| route.interface == name) {
            continue;
        }
        // The peer is created in the container's namespace, so the pair can never outlive that
        // namespace. The kernel picks a free name for `eth%d`, so "File exists" always refers to
        // the machine's end.
        let add = format!(
            "link add {name} address {GATEWAY_MAC} mtu {mtu} group {group} type veth \
             peer name eth%d mtu {mtu} netns {pid}"
        );
        match IP.run(&add.split(' ').collect::<Vec<_>>()) {
            Err(Error::Command { message, .. }) if message.contains("File exists") => continue,
            result => result?,
        };
        if let Err(error) = configure(&name, gateway, address, pid) {
            let _ = IP.run(&["link", "delete", &name]);
            return Err(error);
        }
        return Ok(address);
    }
    Err(Error::RangeFull(range))
}

/// Returns the gateway and the address of the container in whose network this thread is.
pub(super) fn addresses() -> io::Result<(Ipv4Addr, Ipv4Addr)> {
    let gateway = routes::list()?.iter().find_map(|route| route.gateway);
    let gateway = gateway.ok_or(io::ErrorKind::NetworkUnreachable)?;
    Ok((gateway, (gateway.to_bits() + 1).into()))
}

fn configure(name: &str, gateway: Ipv4Addr, address: Ipv4Addr, pid: u32) -> Result<(), Error> {
    // The machine must not accept router advertisements from a container. The file does not exist
    // on kernels without IPv6.
    let _ = fs::write(format!("/proc/sys/net/ipv6/conf/{name}/disable_ipv6"), "1");
    let batch = |script: String| IP.run_with_input(&["-batch", "-"], &script).map(drop);
    batch(format!(
        "address add {gateway}/31 dev {name}\n\
         link set {name} up\n"
    ))?;
    let inside = format!(
        "link set lo up\n\
         address add {address}/31 dev eth0\n\
         link set eth0 up\n\
         route add default via {gateway}\n"
    );
    namespace::run_in(pid, || batch(inside))
        .map_err(Error::io("enter the container's network namespace"))?
}

/// The smallest MTU of the interfaces with a default route, at most that of Ethernet.
fn uplink_mtu(routes: &[Route]) -> u64 {
    let mtu = |route: &Route| {
        let links = IP.run(&["-json", "link", "show", "dev", &route.interface]);
        let links: serde_json::Value = serde_json::from_str(&links.ok()?).ok()?;
        links[0]["mtu"].as_u64()
    };
    let defaults = routes.iter().filter(|route| route.prefix_length == 0);
    defaults.filter_map(mtu).fold(ETHERNET_MTU, u64::min)
}
