//! IP networks in CIDR notation.
//!
//! Each network has one canonical form: a single address has the full prefix length
//! (`192.0.2.7/32`), host bits are rejected, and an IPv4-mapped IPv6 address (RFC 4291, 2.5.5.2)
//! becomes IPv4.

use std::{net::IpAddr, str::FromStr};

use derive_more::Display;
use ipnet::IpNet;

use crate::{Rejection, rejection::Code};

/// An IP network. Networks sort by address family, then numerically.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Display)]
pub struct Network(IpNet);

fleet_wire::text_value!(Network, |network| network.to_string(), |text| text
    .parse()
    .ok());

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NetworkError {
    #[error("{0:?} is not an address or a network, as 192.0.2.7 or 10.0.0.0/8")]
    Malformed(String),
    #[error("{text:?} has bits beyond its prefix; that network is {network}")]
    HostBits { text: String, network: Network },
}

impl Network {
    /// Parses a network that a user typed.
    ///
    /// # Errors
    /// If it is invalid. For an address with host bits, the hint names the intended network.
    pub fn parse_argument(text: &str) -> Result<Self, Rejection> {
        text.parse().map_err(|error| {
            let code = Code::InvalidValue;
            match error {
                NetworkError::Malformed(_) => Rejection::new(code, error.to_string()),
                NetworkError::HostBits { text, network } => {
                    Rejection::new(code, format!("{text:?} has bits beyond its prefix"))
                        .hint(format!("that network is {network}"))
                }
            }
        })
    }

    #[must_use]
    pub fn contains(&self, address: IpAddr) -> bool {
        self.0.contains(&address.to_canonical())
    }

    /// Whether it contains all of `other`.
    #[must_use]
    pub fn covers(&self, other: &Self) -> bool {
        self.contains(other.first()) && self.contains(other.last())
    }

    #[must_use]
    pub fn first(&self) -> IpAddr {
        self.0.network()
    }

    #[must_use]
    pub fn last(&self) -> IpAddr {
        self.0.broadcast()
    }
}

impl FromStr for Network {
    type Err = NetworkError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let malformed = || NetworkError::Malformed(text.to_owned());
        // The parser of `ipnet` refuses `/008`, which released manifests may contain.
        let network = match text.split_once('/') {
            None => text.parse::<IpAddr>().ok().map(IpNet::from),
            Some((_, bits)) if bits.starts_with('+') => None,
            Some((address, bits)) => {
                let parts = address.parse().ok().zip(bits.parse().ok());
                parts.and_then(|(address, bits)| IpNet::new(address, bits).ok())
            }
        };
        let network = unmapped(network.ok_or_else(malformed)?);
        if network != network.trunc() {
            let (text, network) = (text.to_owned(), Self(network.trunc()));
            return Err(NetworkError::HostBits { text, network });
        }
        Ok(Self(network))
    }
}

/// Converts a network within `::ffff:0:0/96` to IPv4.
fn unmapped(network: IpNet) -> IpNet {
    match (
        network.addr().to_canonical(),
        network.prefix_len().checked_sub(96),
    ) {
        (address @ IpAddr::V4(_), Some(bits)) => IpNet::new(address, bits).unwrap_or(network),
        _ => network,
    }
}

/// Parses the whitelist of a manifest. An empty list gives `None`, which allows all clients.
/// Invalid entries, which are rejected when the release is loaded, are skipped.
pub(crate) fn whitelist(texts: &[String]) -> Option<Vec<Network>> {
    let networks = texts.iter().filter_map(|text| text.parse().ok());
    (!texts.is_empty()).then(|| networks.collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_network_contains_only_its_addresses() {
        let table = [
            ("10.0.0.0/8", "10.255.0.1", true),
            ("10.0.0.0/8", "11.0.0.1", false),
            ("10.0.0.0/8", "::ffff:10.1.2.3", true),
            ("::ffff:10.0.0.0/104", "10.1.2.3", true),
            ("0.0.0.0/0", "192.0.2.7", true),
            ("0.0.0.0/0", "2001:db8::1", false),
            ("192.0.2.7", "192.0.2.7", true),
            ("192.0.2.7", "192.0.2.8", false),
            ("2001:db8::/33", "2001:db8:7fff::1", true),
            ("2001:db8::/33", "2001:db8:8000::1", false),
            ("::/0", "::1", true),
            ("::/0", "::ffff:10.1.2.3", false),
        ];
        for (network, address, within) in table {
            let network: Network = network.parse().unwrap();
            let address: IpAddr = address.parse().unwrap();
            assert_eq!(network.contains(address), within, "{address} in {network}");
            let canonical = address.to_canonical();
            let between = (network.first()..=network.last()).contains(&canonical);
            assert_eq!(between, within, "{address} between the ends of {network}");
        }
    }

    #[test]
    fn networks_are_printed_in_canonical_form() {
        for (input, canonical_form) in [
            ("192.0.2.7", "192.0.2.7/32"),
            ("2001:DB8:0:0::7", "2001:db8::7/128"),
            ("2001:db8::/32", "2001:db8::/32"),
            ("::ffff:192.0.2.7", "192.0.2.7/32"),
            ("::ffff:1.2.3.0/120", "1.2.3.0/24"),
            ("0.0.0.0/0", "0.0.0.0/0"),
            ("10.0.0.0/008", "10.0.0.0/8"),
            ("::/0", "::/0"),
        ] {
            let network: Network = input.parse().unwrap();
            assert_eq!(network.to_string(), canonical_form);
            assert_eq!(canonical_form.parse(), Ok(network));
        }
    }

    /// The order is that of stored sets, and so is part of the state's hash.
    #[test]
    fn networks_sort_by_family_then_address_then_prefix() {
        let sorted = [
            "9.0.0.0/32",
            "10.0.0.0/8",
            "10.0.0.0/16",
            "::/0",
            "::/1",
            "::1",
        ];
        assert!(
            sorted
                .map(|text| text.parse::<Network>().unwrap())
                .is_sorted()
        );
    }

    #[test]
    fn invalid_networks_are_rejected() {
        for bad in [
            "",
            "10.0.0.0/33",
            "10.0.0.0/",
            "10.0.0.0/+8",
            "10.0.0",
            "::/129",
            "a/8",
            "010.0.0.1",
            "1.2.3/24",
            "fe80::1%eth0",
            " 10.0.0.1",
        ] {
            assert_eq!(
                bad.parse::<Network>(),
                Err(NetworkError::Malformed(bad.to_owned()))
            );
            assert_eq!(
                Network::parse_argument(bad).unwrap_err().code,
                Code::InvalidValue
            );
        }
        for (bad, intended) in [
            ("10.0.0.1/8", "10.0.0.0/8"),
            ("2001:db8::1/32", "2001:db8::/32"),
            ("::ffff:1.2.3.4/120", "1.2.3.0/24"),
        ] {
            let error_text = bad.parse::<Network>().unwrap_err().to_string();
            assert!(
                error_text.ends_with(&format!("is {intended}")),
                "{error_text}"
            );
            let hint = Network::parse_argument(bad).unwrap_err().hint;
            assert_eq!(hint, Some(format!("that network is {intended}")));
        }
    }
}
