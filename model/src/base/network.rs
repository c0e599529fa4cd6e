//! IP networks in CIDR notation.
//!
//! Each network has one canonical form: a single address has the full prefix length
//! (`192.0.2.7/32`), host bits are rejected, and an IPv4-mapped IPv6 address (RFC 4291, 2.5.5.2)
//! becomes IPv4.

use std::{
    fmt,
    net::{IpAddr, Ipv6Addr},
    str::FromStr,
};

use crate::{Rejection, rejection::Code};

/// An IP network. Networks sort by address family, then numerically.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Network {
    address: IpAddr,
    bits: u8,
}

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
        let address = address.to_canonical();
        address.is_ipv4() == self.address.is_ipv4() && masked(address, self.bits) == self.address
    }

    /// Whether it contains all of `other`.
    #[must_use]
    pub fn covers(&self, other: &Self) -> bool {
        self.contains(other.first()) && self.contains(other.last())
    }

    #[must_use]
    pub fn first(&self) -> IpAddr {
        self.address
    }

    #[must_use]
    pub fn last(&self) -> IpAddr {
        match self.address {
            IpAddr::V4(address) => {
                let rest = u32::MAX.checked_shr(self.bits.into()).unwrap_or(0);
                IpAddr::V4((address.to_bits() | rest).into())
            }
            IpAddr::V6(address) => {
                let rest = u128::MAX.checked_shr(self.bits.into()).unwrap_or(0);
                IpAddr::V6((address.to_bits() | rest).into())
            }
        }
    }
}

impl FromStr for Network {
    type Err = NetworkError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let malformed = || NetworkError::Malformed(text.to_owned());
        let (address, bits) = match text.split_once('/') {
            None => (text, None),
            Some((address, bits)) => (address, Some(bits)),
        };
        let address: IpAddr = address.parse().map_err(|_| malformed())?;
        let max_bits = if address.is_ipv4() { 32 } else { 128 };
        let digits = |bits: &&str| !bits.is_empty() && bits.bytes().all(|b| b.is_ascii_digit());
        let bits = match bits {
            None => max_bits,
            Some(bits) => Some(bits)
                .filter(digits)
                .and_then(|bits| bits.parse().ok())
                .filter(|bits| *bits <= max_bits)
                .ok_or_else(malformed)?,
        };
        let (address, bits) = unmapped(address, bits);
        let network = Self {
            address: masked(address, bits),
            bits,
        };
        if network.address != address {
            let text = text.to_owned();
            return Err(NetworkError::HostBits { text, network });
        }
        Ok(network)
    }
}

impl fmt::Display for Network {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.address, self.bits)
    }
}

/// Converts a network within `::ffff:0:0/96` to IPv4.
fn unmapped(address: IpAddr, bits: u8) -> (IpAddr, u8) {
    let mapped = match address {
        IpAddr::V6(address) => address.to_ipv4_mapped(),
        IpAddr::V4(_) => None,
    };
    match (mapped, bits.checked_sub(96)) {
        (Some(address), Some(bits)) => (IpAddr::V4(address), bits),
        _ => (address, bits),
    }
}

fn masked(address: IpAddr, bits: u8) -> IpAddr {
    match address {
        IpAddr::V4(address) => {
            let mask = u32::MAX.checked_shl(32 - u32::from(bits)).unwrap_or(0);
            IpAddr::V4((address.to_bits() & mask).into())
        }
        IpAddr::V6(address) => {
            let mask = u128::MAX.checked_shl(128 - u32::from(bits)).unwrap_or(0);
            IpAddr::V6(Ipv6Addr::from_bits(address.to_bits() & mask))
        }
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
            ("::/0", "::/0"),
        ] {
            let network: Network = input.parse().unwrap();
            assert_eq!(network.to_string(), canonical_form);
            assert_eq!(canonical_form.parse(), Ok(network));
        }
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
