//! The contents of `/etc/resolv.conf` and `/etc/hosts` in a container.

use std::net::{IpAddr, Ipv4Addr};

const RESOLV_CONF: &str = "/etc/resolv.conf";
/// Where resolvers that listen on loopback list their upstream servers.
const UPSTREAM_FILES: [&str; 3] = [
    "/run/systemd/resolve/resolv.conf",
    "/run/NetworkManager/no-stub-resolv.conf",
    "/run/dnsmasq/resolv.conf",
];

/// The machine's resolver configuration, without the servers that the container cannot reach. If
/// none is left, the first of [`UPSTREAM_FILES`] with a reachable server is used instead. With
/// `host_network`, the configuration is returned unchanged.
pub fn resolv_conf(host_network: bool) -> String {
    if host_network {
        return read(RESOLV_CONF);
    }
    let reachable = |path| {
        filter(path, |words| match words {
            ["nameserver", server, ..] => server.parse().is_ok_and(is_reachable),
            [key, _, ..] => matches!(*key, "search" | "domain" | "options" | "sortlist"),
            _ => false,
        })
    };
    let files = [RESOLV_CONF].into_iter().chain(UPSTREAM_FILES);
    let usable = files.map(reachable).find(|text| has_server(text));
    usable.unwrap_or_else(|| reachable(RESOLV_CONF))
}

/// Returns `/etc/hosts`. It lists localhost, the container and its links, followed by the machine's
/// entries that are reachable and name neither the container nor a link.
///
/// `own_names` are separated by spaces.
pub fn hosts(own_names: &str, address: Option<Ipv4Addr>, links: &[String]) -> String {
    let address = address.unwrap_or(Ipv4Addr::LOCALHOST);
    let link_entries = super::links::hosts(links, 0);
    let is_own = |name: &&str| {
        own_names.split(' ').any(|own| own == *name) || links.iter().any(|link| link == name)
    };
    let inherited = filter("/etc/hosts", |words| match words {
        [address, names @ ..] => {
            address.parse().is_ok_and(is_reachable) && !names.iter().any(is_own)
        }
        [] => false,
    });
    format!(
        "127.0.0.1 localhost\n\
         ::1 localhost ip6-localhost ip6-loopback\n\
         {address} {own_names}\n\
         {link_entries}\
         {inherited}"
    )
}

pub(super) fn has_server(resolv_conf: &str) -> bool {
    let mut lines = resolv_conf.lines();
    lines.any(|line| line.starts_with("nameserver "))
}

/// Returns whether a container can reach the address. A container has its own loopback interface
/// and no IPv6 route.
fn is_reachable(address: IpAddr) -> bool {
    address.is_ipv4() && !address.is_loopback() && !address.is_unspecified()
}

/// The lines of a file whose words satisfy `keep`, without comments.
fn filter(path: &str, keep: impl Fn(&[&str]) -> bool) -> String {
    read(path)
        .lines()
        .filter_map(|line| line.split(['#', ';']).next())
        .map(|line| line.split_whitespace().collect::<Vec<_>>())
        .filter(|words| keep(words))
        .map(|words| words.join(" ") + "\n")
        .collect()
}

/// A missing file counts as empty, as it does for the C library.
fn read(path: &str) -> String {
    let bytes = std::fs::read(path).unwrap_or_default();
    encoding_rs::UTF_8.decode(&bytes).0.into_owned()
}
