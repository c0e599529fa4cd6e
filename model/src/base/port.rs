//! TCP and UDP ports.

use std::{collections::BTreeMap, str::FromStr};

use derive_more::Display;

/// For each port that a frontend has besides its main `port`, the `host:port` address at which it
/// is reachable on its node.
pub type NodePorts = BTreeMap<TransportPort, String>;

#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, fleet_wire::Wire, Display,
)]
#[display(rename_all = "lowercase")]
pub enum Protocol {
    #[default]
    #[wire(0)]
    Tcp,
    #[wire(1)]
    Udp,
}

/// A port number with its protocol, written as `5000/tcp` or `5001/udp`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Display)]
#[display("{number}/{protocol}")]
pub struct TransportPort {
    pub number: u16,
    pub protocol: Protocol,
}

fleet_wire::text_value!(TransportPort, |port| port.to_string(), |text| text
    .parse()
    .ok());

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PortError {
    #[error("a port is a number from 1 to 65535")]
    Number,
    #[error("the protocol is tcp or udp")]
    Protocol,
}

impl TransportPort {
    #[must_use]
    pub const fn tcp(number: u16) -> Self {
        Self {
            number,
            protocol: Protocol::Tcp,
        }
    }

    #[must_use]
    pub const fn udp(number: u16) -> Self {
        Self {
            number,
            protocol: Protocol::Udp,
        }
    }
}

impl FromStr for Protocol {
    type Err = PortError;

    /// Ignores case, because Kubernetes writes `TCP` and Docker `tcp`.
    fn from_str(text: &str) -> Result<Self, PortError> {
        match text.to_ascii_lowercase().as_str() {
            "tcp" => Ok(Self::Tcp),
            "udp" => Ok(Self::Udp),
            _ => Err(PortError::Protocol),
        }
    }
}

impl FromStr for TransportPort {
    type Err = PortError;

    /// A number without a protocol is a TCP port.
    fn from_str(text: &str) -> Result<Self, PortError> {
        let (number, protocol) = text.split_once('/').unwrap_or((text, "tcp"));
        let number = number.parse().ok().filter(|number| *number != 0);
        Ok(Self {
            number: number.ok_or(PortError::Number)?,
            protocol: protocol.parse()?,
        })
    }
}
