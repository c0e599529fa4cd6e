//! The main IPv4 routing table of the calling thread's network namespace.

use std::net::Ipv4Addr;
use std::{fs, io};

use fleet_model::network::Network;

pub(crate) struct Route {
    pub(crate) interface: String,
    pub(crate) destination: Network,
    pub(crate) prefix_length: u32,
    pub(crate) gateway: Option<Ipv4Addr>,
}

pub(crate) fn list() -> io::Result<Vec<Route>> {
    let table = fs::read("/proc/thread-self/net/route")?;
    let table = String::from_utf8_lossy(&table);
    Ok(table.lines().skip(1).filter_map(parse).collect())
}

fn parse(line: &str) -> Option<Route> {
    let columns: Vec<&str> = line.split_whitespace().collect();
    let [interface, destination, gateway, _, _, _, _, mask, ..] = columns[..] else {
        return None;
    };
    let address = |hex| {
        Some(Ipv4Addr::from(
            u32::from_str_radix(hex, 16).ok()?.to_ne_bytes(),
        ))
    };
    let prefix_length = address(mask)?.to_bits().count_ones();
    let destination = format!("{}/{prefix_length}", address(destination)?);
    Some(Route {
        interface: interface.to_owned(),
        destination: destination.parse().ok()?,
        prefix_length,
        gateway: address(gateway).filter(|gateway| !gateway.is_unspecified()),
    })
}
