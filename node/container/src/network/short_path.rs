//! A veth pair that carries the TCP connections of one container to another one on the same node
//! (docs/adr/0035-short-paths.md).
//!
//! Its ends have no addresses, so programs that look for their own address do not notice them. The
//! server sees the address of the caller's router. With the caller's own, the routes of two containers
//! that call each other would collide.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr};
use std::os::fd::OwnedFd;
use std::{fs, io};

use fleet_model::port::Protocol;
use fleet_supervisor::disk::ignore_absent;

use super::links::{self, PATH_PREFIX};
use super::listeners::Listeners;
use super::program::IP;
use super::{namespace, veth};

/// Without ARP, an interface sends to its own MAC address. The caller's sockets have the segment size
/// of loopback.
const OPTIONS: &str = "address 02:66:6c:65:65:75 mtu 65535";

/// The network of a container that is called. It exists for as long as this value.
pub(crate) struct Server {
    namespace: OwnedFd,
    address: Ipv4Addr,
    sockets: Listeners,
}

pub(crate) struct ShortPath {
    pub(crate) server: Server,
    source: Ipv4Addr,
}

impl Server {
    pub(crate) fn open(namespace: OwnedFd) -> io::Result<Self> {
        let (addresses, sockets) =
            namespace::run_at(&namespace, || (veth::addresses(), Listeners::open()))?;
        Ok(Self {
            namespace,
            address: addresses?.1,
            sockets: sockets?,
        })
    }

    /// Returns the ports on which it accepts connections to its address.
    pub(crate) fn ports(&self) -> BTreeSet<u16> {
        let reached = [Ipv4Addr::UNSPECIFIED, self.address].map(IpAddr::V4);
        let all = self.sockets.list(Protocol::Tcp).unwrap_or_default();
        all.iter()
            .filter(|it| reached.contains(&it.ip()))
            .map(|it| it.port())
            .collect()
    }
}

impl ShortPath {
    /// Connects the container of the process `caller`, which must have [`links::table`] already. The kernel
    /// removes the pair with either container.
    pub(crate) fn create(caller: u32, server: Server) -> io::Result<Self> {
        let (source, address) = (
            namespace::run_in(caller, veth::addresses)??.0,
            server.address,
        );
        let (to, from) = (name(PATH_PREFIX, address), name("from-", source));
        namespace::run_at(&server.namespace, || {
            // The local route outlasts the pair. It resets what the server still sends, which would
            // otherwise leave the node.
            ip(&format!(
                "link add {from} {OPTIONS} type veth peer name {to} {OPTIONS} netns {caller}\n\
                 route replace local {source} dev lo table main metric 1\n"
            ))?;
            activate(&from, source)
        })??;
        namespace::run_in(caller, || {
            // The program's end of each connection has a loopback address.
            fs::write(format!("/proc/sys/net/ipv4/conf/{to}/route_localnet"), "1")?;
            activate(&to, address)
        })??;
        Ok(Self { server, source })
    }

    pub(crate) fn is_used(&self) -> bool {
        self.server.sockets.serves(self.source).unwrap_or(true)
    }

    /// Resets its connections at both ends.
    pub(crate) fn remove(self) -> io::Result<()> {
        let reset = self.server.sockets.reset(self.source);
        let script = format!("link delete {}", name("from-", self.source));
        namespace::run_at(&self.server.namespace, || ip(&script))?.and(reset)
    }

    /// Returns the rule that sends new connections to a host name of the caller along this path.
    pub(crate) fn redirection(&self, host: usize, ports: &BTreeSet<u16>) -> String {
        let ports = Vec::from_iter(ports.iter().map(u16::to_string)).join(", ");
        let (from, to) = (links::address(host), self.server.address);
        format!("ip daddr {from} tcp dport {{ {ports} }} dnat to {to}\n")
    }
}

/// Returns the script that replaces the caller's rules. A connection whose path is not listed is reset.
pub(crate) fn rules<'a>(paths: impl Iterator<Item = &'a ShortPath>, redirections: &str) -> String {
    let (mut others, mut sources) = (String::new(), String::new());
    for ShortPath {
        server: Server { address, .. },
        source,
    } in paths
    {
        others += &format!("ct reply ip saddr != {address} ");
        sources = format!(r#"oifname "{PATH_PREFIX}*" snat to {source}"#);
    }
    format!(
        r#"add table ip fleet_paths
        delete table ip fleet_paths
        table ip fleet_paths {{
            chain removed {{
                type filter hook output priority -102;
                ct direction original ct reply ip saddr != 127.0.0.0/8 {others}ct status dnat \
                    meta l4proto tcp reject with tcp reset
            }}
            chain destinations {{
                type nat hook output priority -101;
                {redirections}
            }}
            chain sources {{
                type nat hook postrouting priority srcnat;
                {sources}
            }}
        }}
        "#
    )
}

fn activate(interface: &str, peer: Ipv4Addr) -> io::Result<()> {
    // The rules cover only IPv4. The file does not exist on kernels without IPv6.
    let setting = format!("/proc/sys/net/ipv6/conf/{interface}/disable_ipv6");
    ignore_absent(fs::write(setting, "1"))?;
    ip(&format!(
        "link set {interface} arp off up\nroute add {peer} dev {interface}\n"
    ))
}

fn name(prefix: &str, peer: Ipv4Addr) -> String {
    format!("{prefix}{:08x}", peer.to_bits())
}

fn ip(script: &str) -> io::Result<()> {
    IP.run_with_input(&["-batch", "-"], script)
        .map(drop)
        .map_err(io::Error::other)
}
