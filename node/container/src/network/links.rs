//! The addresses of links in a container's network namespace. The keeper relays their traffic.
//!
//! The names of a link resolve to a loopback address. The keeper cannot listen on the link's port
//! there, because the program could then not bind that port on the wildcard address, and services
//! often share a port number. So the keeper listens on a port that programs do not use, and NAT
//! rules in the container's namespace redirect the link's port to it.

use std::fmt::Write as _;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use fleet_model::process::assignment::Link;

use super::program::NFT;
use super::{Error, namespace};

/// The first addresses of two adjacent /16 networks. The host names of links resolve to the first
/// network, and the keeper listens in the second.
const HOSTS_NETWORK: Ipv4Addr = Ipv4Addr::new(127, 76, 0, 0);
const LISTENER_NETWORK: Ipv4Addr = Ipv4Addr::new(127, 77, 0, 0);
/// The port of TCPMUX, which RFC 7805 has retired.
const LISTENER_PORT: u16 = 1;
/// The longest time for which the keeper relays replies to a silent client.
const UDP_TIMEOUT_SECONDS: &str = "240";

/// Returns the lines for `/etc/hosts`.
pub(super) fn hosts(links: &[Link]) -> String {
    let indexed = links.iter().enumerate();
    indexed
        .filter(|(index, link)| first_with_name(links, link) == *index)
        .map(|(index, link)| {
            format!(
                "{} {}\n",
                nth_address(HOSTS_NETWORK, index),
                link.hosts.join(" ")
            )
        })
        .collect()
}

/// Returns where the keeper listens for the link at `index`.
pub(crate) fn listener(index: usize) -> SocketAddr {
    (nth_address(LISTENER_NETWORK, index), LISTENER_PORT).into()
}

pub(crate) fn is_listener(address: &SocketAddr) -> bool {
    matches!(address.ip(), IpAddr::V4(ip) if ip.octets()[..2] == LISTENER_NETWORK.octets()[..2])
}

/// Adds the NAT rules to the network namespace of `pid`. The kernel removes them with the
/// namespace.
pub(crate) fn redirect(pid: u32, links: &[Link]) -> Result<(), Error> {
    let mut redirects = String::new();
    for (index, link) in links.iter().enumerate() {
        let address = nth_address(HOSTS_NETWORK, first_with_name(links, link));
        let (protocol, port, listener) = (link.port.protocol, link.port.number, listener(index));
        let _ = writeln!(
            redirects,
            "ip daddr {address} {protocol} dport {port} dnat to {listener}"
        );
    }
    // Without `reject`, an undeclared port of another service would reach this container instead.
    // `notrack` keeps the cost of connection tracking away from all other traffic.
    let script = format!(
        "table ip fleet_links {{
            chain redirect_links {{
                type nat hook output priority -100;
                {redirects}
                ip daddr {HOSTS_NETWORK}/16 reject
            }}
            chain untracked_output {{
                type filter hook output priority raw;
                ip daddr != {HOSTS_NETWORK}/15 ip saddr != {HOSTS_NETWORK}/15 notrack
            }}
            chain untracked_input {{
                type filter hook prerouting priority raw;
                iif != lo notrack
            }}
        }}\n"
    );
    let configure = || {
        let result = NFT.run_with_input(&["-f", "-"], &script);
        // A reply needs the NAT entry of its flow, which by default expires after 30 s. Older
        // kernels lack these settings in a user namespace.
        for name in ["timeout", "timeout_stream"] {
            let path = format!("/proc/sys/net/netfilter/nf_conntrack_udp_{name}");
            let _ = std::fs::write(path, UDP_TIMEOUT_SECONDS);
        }
        result
    };
    namespace::run_in(pid, configure)
        .map_err(Error::io("enter the container's network namespace"))?
        .map(drop)
}

/// Returns the index of the first link with the same host name. Links to different ports of one
/// host share the address at that index.
fn first_with_name(links: &[Link], link: &Link) -> usize {
    let same_name = |other: &Link| other.hosts.first() == link.hosts.first();
    links.iter().position(same_name).unwrap_or_default()
}

fn nth_address(network: Ipv4Addr, index: usize) -> Ipv4Addr {
    Ipv4Addr::from_bits(network.to_bits() + 1 + index as u32)
}
