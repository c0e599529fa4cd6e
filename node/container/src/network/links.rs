//! The addresses of links in a container's network namespace.
//!
//! Each name of a link resolves to a loopback address. The keeper cannot listen on the link's port
//! there, because the program could then not bind that port on the wildcard address, and services
//! often share a port number. So the keeper listens on a port that programs do not use, and NAT
//! rules in the container's namespace redirect the link's ports to it.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use super::Error;
use super::program::NFT;

/// The first addresses of two adjacent /16 networks. The host names of links resolve to the first
/// network, and the keeper listens in the second.
const HOSTS_NETWORK: Ipv4Addr = Ipv4Addr::new(127, 76, 0, 0);
const LISTENER_NETWORK: Ipv4Addr = Ipv4Addr::new(127, 77, 0, 0);
/// The port of TCPMUX, which RFC 7805 has retired.
const LISTENER_PORT: u16 = 1;
/// Where Docker answers DNS queries. They are redirected, so that the program can use port 53.
const RESOLVER: Ipv4Addr = Ipv4Addr::new(127, 0, 0, 11);
/// The longest time for which the keeper relays replies to a silent client.
const UDP_TIMEOUT_SECONDS: &str = "240";

/// Prefix of the caller's interface of a short path.
pub(super) const PATH_PREFIX: &str = "to-";
pub(crate) const MAX_ADDRESSES: usize = u16::MAX as usize;
/// All TCP connections arrive here. `SO_ORIGINAL_DST` has the address that the program used.
pub(crate) const TCP_LISTENER: SocketAddr =
    SocketAddr::new(IpAddr::V4(LISTENER_NETWORK), LISTENER_PORT);

/// Returns the lines for `/etc/hosts`, from the index `first`.
pub(crate) fn hosts(names: &[String], first: usize) -> String {
    let line = |(index, name)| format!("{} {name}\n", nth_address(HOSTS_NETWORK, index));
    names.iter().enumerate().skip(first).map(line).collect()
}

/// Returns the index of the host name with this address.
pub(crate) fn index(address: Ipv4Addr) -> usize {
    address.to_bits().wrapping_sub(HOSTS_NETWORK.to_bits() + 1) as usize
}

pub(crate) fn udp_listener(number: usize) -> SocketAddr {
    (nth_address(LISTENER_NETWORK, number), LISTENER_PORT).into()
}

pub(crate) fn is_listener(address: &SocketAddr) -> bool {
    matches!(address.ip(), IpAddr::V4(ip) if ip.octets()[..2] == LISTENER_NETWORK.octets()[..2])
}

/// Returns the rules that every container with links needs.
pub(crate) fn table() -> String {
    // Without `reject`, an undeclared UDP port of another service would reach this container
    // instead. `notrack` keeps the cost of connection tracking away from all other traffic.
    // A short path carries only the connections that were redirected to it, and their replies.
    format!(
        "table ip fleet_links {{
            chain closed_links {{
            }}
            chain redirect_links {{
                type nat hook output priority -100;
                jump closed_links
                ip daddr {HOSTS_NETWORK}/16 meta l4proto tcp dnat to {TCP_LISTENER}
                ip daddr {HOSTS_NETWORK}/16 reject
                ip daddr {RESOLVER} udp dport 53 dnat to {TCP_LISTENER}
            }}
            chain untracked_output {{
                type filter hook output priority raw;
                ip daddr {RESOLVER} udp dport 53 accept
                ip daddr != {HOSTS_NETWORK}/15 ip saddr != {HOSTS_NETWORK}/15 notrack
            }}
            chain untracked_input {{
                type filter hook prerouting priority raw;
                iif != lo iifname != \"{PATH_PREFIX}*\" notrack
            }}
            chain path_output {{
                type filter hook postrouting priority filter;
                ct status dnat accept
                oifname \"{PATH_PREFIX}*\" drop
            }}
            chain path_input {{
                type filter hook prerouting priority filter;
                ct direction reply ct status snat accept
                iifname \"{PATH_PREFIX}*\" drop
            }}
        }}\n"
    )
}

/// Returns the rule that leads a port of the host name at `index` to `listener`.
pub(crate) fn udp_rule(index: usize, port: u16, listener: SocketAddr) -> String {
    let matches = format!(
        "ip daddr {} udp dport {port}",
        nth_address(HOSTS_NETWORK, index)
    );
    format!("insert rule ip fleet_links redirect_links {matches} dnat to {listener}\n")
}

/// Returns the rules that refuse new TCP connections to the host name at each index, except to the
/// ports beside it. They replace the earlier ones.
pub(crate) fn closed_rules<'a>(hosts: impl Iterator<Item = (usize, &'a BTreeSet<u16>)>) -> String {
    let mut rules = "flush chain ip fleet_links closed_links\n".to_owned();
    for (index, open) in hosts {
        let others: String = open
            .iter()
            .map(|it| format!("tcp dport != {it} "))
            .collect();
        rules += &format!(
            "add rule ip fleet_links closed_links ip daddr {} meta l4proto tcp {others}\
             reject with tcp reset\n",
            address(index)
        );
    }
    rules
}

/// Adds rules to the network namespace of this thread. The kernel removes them with the namespace.
pub(crate) fn apply(rules: &str) -> Result<(), Error> {
    let result = NFT.run_with_input(&["-f", "-"], rules);
    // A reply needs the NAT entry of its flow, which by default expires after 30 s. Older kernels
    // lack these settings in a user namespace.
    for name in ["timeout", "timeout_stream"] {
        let path = format!("/proc/sys/net/netfilter/nf_conntrack_udp_{name}");
        let _ = std::fs::write(path, UDP_TIMEOUT_SECONDS);
    }
    result.map(drop)
}

fn nth_address(network: Ipv4Addr, index: usize) -> Ipv4Addr {
    Ipv4Addr::from_bits(network.to_bits() + 1 + index as u32)
}

/// Returns the address of the host with this index.
pub(crate) fn address(index: usize) -> Ipv4Addr {
    nth_address(HOSTS_NETWORK, index)
}
