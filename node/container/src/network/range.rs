//! The network from which containers get their addresses.

use std::net::{IpAddr, Ipv4Addr};

use fleet_model::network::Network;

use super::routes::Route;
use super::{Error, INTERFACE_PREFIX};

const DEFAULT: &str = "10.231.0.0/16";
/// The ranges to try if a route overlaps the default. The last one, reserved for benchmarks by RFC
/// 2544, is for machines that route all private networks.
const ALTERNATIVES: [&str; 3] = ["172.29.224.0/20", "192.168.224.0/20", "198.19.0.0/16"];

/// Returns the configured range, or else the first of `DEFAULT` and `ALTERNATIVES` that is free.
/// A range is refused if a route overlaps it, except a route of fleet's own container interfaces.
pub(super) fn select(configured: Option<&str>, routes: &[Route]) -> Result<Network, Error> {
    let check = |text| {
        let range = parse(text)?;
        let conflicts = |route: &&Route| {
            // A route that contains the whole range is no conflict if it is shorter than /8 (a
            // default route, or a VPN's part of one), or if it has a gateway and the operator
            // configured the range.
            let may_cover =
                route.prefix_length < 8 || (configured.is_some() && route.gateway.is_some());
            let overlaps = range.covers(&route.destination)
                || (route.destination.covers(&range) && !may_cover);
            overlaps && !route.interface.starts_with(INTERFACE_PREFIX)
        };
        match routes.iter().find(conflicts) {
            None => Ok(range),
            Some(route) => Err(Error::RangeInUse {
                range,
                route: route.destination,
                interface: route.interface.clone(),
            }),
        }
    };
    let alternative = || ALTERNATIVES.into_iter().find_map(|text| check(text).ok());
    match configured {
        Some(text) => check(text),
        None => check(DEFAULT).or_else(|error| alternative().ok_or(error)),
    }
}

/// Every /31 of the range as (gateway, container address), starting at an offset given by `seed`.
pub(super) fn pairs(range: Network, seed: u32) -> impl Iterator<Item = (Ipv4Addr, Ipv4Addr)> {
    let (first, count) = extent(range);
    (0..count).map(move |index| {
        let gateway = first.to_bits() + 2 * (seed.wrapping_add(index) % count);
        (gateway.into(), (gateway + 1).into())
    })
}

/// Accepts an IPv4 network from /8 to /30 that does not start at 0.x.x.x and is not loopback,
/// multicast or above.
fn parse(text: &str) -> Result<Network, Error> {
    let usable = |range: &Network| {
        let (first, pairs) = extent(*range);
        matches!(first.octets()[0], 1..=126 | 128..=223) && (2..=1 << 23).contains(&pairs)
    };
    let range = text.trim().parse().ok().filter(usable);
    range.ok_or_else(|| Error::InvalidRange(text.to_owned()))
}

/// The first address and the number of IPv4 address pairs.
fn extent(range: Network) -> (Ipv4Addr, u32) {
    match (range.first(), range.last()) {
        (IpAddr::V4(first), IpAddr::V4(last)) => {
            (first, (last.to_bits() - first.to_bits()).div_ceil(2))
        }
        _ => (Ipv4Addr::UNSPECIFIED, 0),
    }
}
