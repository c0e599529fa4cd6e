//! Client allowlists.
//!
//! Networks are merged into disjoint, sorted ranges, so a lookup is a binary search: six
//! comparisons for fifty rules.

use std::net::IpAddr;
use std::sync::Arc;

use crate::config::Network;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct IpSet {
    v4: Arc<[(u32, u32)]>,
    v6: Arc<[(u128, u128)]>,
}

/// A client must be in every one of these sets. Without any set, all clients are allowed.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Allowlist(Vec<IpSet>);

impl IpSet {
    pub(crate) fn new(networks: &[Network]) -> Self {
        let (mut v4, mut v6) = (Vec::new(), Vec::new());
        for network in networks {
            match (network.first(), network.last()) {
                (IpAddr::V4(first), IpAddr::V4(last)) => v4.push((first.to_bits(), last.to_bits())),
                (IpAddr::V6(first), IpAddr::V6(last)) => v6.push((first.to_bits(), last.to_bits())),
                _ => {}
            }
        }
        Self {
            v4: merge_ranges(v4, |last| last.checked_add(1)).into(),
            v6: merge_ranges(v6, |last| last.checked_add(1)).into(),
        }
    }

    pub(crate) fn contains(&self, address: IpAddr) -> bool {
        match address.to_canonical() {
            IpAddr::V4(address) => in_ranges(&self.v4, address.to_bits()),
            IpAddr::V6(address) => in_ranges(&self.v6, address.to_bits()),
        }
    }
}

impl Allowlist {
    pub(crate) fn new<'a>(all: impl IntoIterator<Item = &'a Vec<Network>>) -> Self {
        let all = all.into_iter().map(|networks| IpSet::new(networks));
        Self(all.collect())
    }

    pub(crate) fn allows(&self, address: IpAddr) -> bool {
        self.0.iter().all(|addresses| addresses.contains(address))
    }
}

/// Sorts ranges and merges those that touch or overlap. `next` returns the successor of a number.
fn merge_ranges<N: Copy + Ord>(
    mut ranges: Vec<(N, N)>,
    next: impl Fn(N) -> Option<N>,
) -> Vec<(N, N)> {
    ranges.sort_unstable();
    let mut merged: Vec<(N, N)> = Vec::with_capacity(ranges.len());
    for (first, last) in ranges {
        match merged.last_mut() {
            Some((_, end)) if next(*end).is_none_or(|next| first <= next) => *end = last.max(*end),
            _ => merged.push((first, last)),
        }
    }
    merged
}

fn in_ranges<N: Copy + Ord>(ranges: &[(N, N)], number: N) -> bool {
    let after = ranges.partition_point(|(first, _)| *first <= number);
    after
        .checked_sub(1)
        .is_some_and(|last| number <= ranges[last].1)
}

#[cfg(test)]
mod tests {
    use std::net::{Ipv4Addr, Ipv6Addr};

    use proptest::prelude::*;

    use super::*;

    fn networks(texts: &[&str]) -> Vec<Network> {
        texts.iter().map(|text| text.parse().unwrap()).collect()
    }

    #[test]
    fn a_client_must_be_in_every_list() {
        let office = networks(&["10.0.0.0/8", "2001:db8::/32"]);
        let guest_network = networks(&["10.1.0.0/16"]);
        let table: [(&[&Vec<Network>], &str, bool); 9] = [
            (&[], "192.0.2.7", true),
            (&[&office], "10.1.2.3", true),
            (&[&office], "::ffff:10.1.2.3", true),
            (&[&office], "2001:db8::7", true),
            (&[&office], "192.0.2.7", false),
            (&[&office, &guest_network], "10.1.2.3", true),
            (&[&office, &guest_network], "10.2.2.3", false),
            (&[&office, &guest_network], "2001:db8::7", false),
            (&[&Vec::new()], "10.1.2.3", false),
        ];
        for (lists, address, expected) in table {
            let allowlist = Allowlist::new(lists.iter().copied());
            let allows = allowlist.allows(address.parse().unwrap());
            assert_eq!(allows, expected, "{address} with {lists:?}");
        }
    }

    #[test]
    fn adjacent_networks_merge_into_one_range_per_family() {
        let halves = ["0.0.0.0/1", "128.0.0.0/1", "10.0.0.0/8", "::/1", "8000::/1"];
        let all = IpSet::new(&networks(&halves));
        assert_eq!(
            (&*all.v4, &*all.v6),
            (&[(0, u32::MAX)][..], &[(0, u128::MAX)][..])
        );
    }

    proptest! {
        /// The networks are small and close together, so that they nest, touch and repeat.
        #[test]
        fn a_lookup_matches_a_linear_search(
            generated in proptest::collection::vec((any::<bool>(), 0..64_u32, 0..7_u8), 0..50),
            client_number in 0..80_u32,
        ) {
            let network = |(v4, number, bits): &(bool, u32, u8)| {
                let number = number >> bits << bits;
                let text = match v4 {
                    true => format!("{}/{}", Ipv4Addr::from_bits(number), 32 - bits),
                    false => format!("{}/{}", Ipv6Addr::from_bits((1 << 100) + u128::from(number)), 128 - bits),
                };
                text.parse::<Network>().unwrap()
            };
            let networks: Vec<Network> = generated.iter().map(network).collect();
            let addresses = IpSet::new(&networks);
            let v6 = Ipv6Addr::from_bits((1 << 100) + u128::from(client_number));
            for address in [IpAddr::V4(Ipv4Addr::from_bits(client_number)), IpAddr::V6(v6)] {
                let expected = networks.iter().any(|network| network.contains(address));
                prop_assert_eq!(addresses.contains(address), expected, "{} in {:?}", address, networks);
            }
        }
    }
}
