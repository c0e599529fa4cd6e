//! The last known addresses of the control nodes, which a node contacts when it starts.

use std::io;

use serde::{Deserialize, Serialize};

use super::{Endpoint, Paths, write_atomic};

/// The API addresses of the control nodes, in the order in which the cluster reported them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Peers {
    pub control: Vec<Endpoint>,
}

#[derive(Default, Serialize, Deserialize)]
struct Stored {
    control: Vec<String>,
}

impl Peers {
    /// Reads the stored addresses. They are only a hint, so a damaged file counts as empty.
    pub fn read(paths: &Paths) -> Self {
        let text = std::fs::read_to_string(paths.peers()).unwrap_or_default();
        let stored: Stored = toml::from_str(&text).unwrap_or_default();
        Self::parse(&stored.control)
    }

    pub fn write(&self, paths: &Paths) -> io::Result<()> {
        let stored = Stored {
            control: self.control.iter().map(ToString::to_string).collect(),
        };
        let text = toml::to_string(&stored).map_err(io::Error::other)?;
        write_atomic(&paths.peers(), text.as_bytes(), 0o600)
    }

    /// Puts `first` before the other addresses, without duplicates.
    #[must_use]
    pub fn preferring(self, first: impl IntoIterator<Item = Endpoint>) -> Self {
        let mut control = Vec::new();
        for address in first.into_iter().chain(self.control) {
            if !control.contains(&address) {
                control.push(address);
            }
        }
        Self { control }
    }

    /// Stores the addresses that the cluster reported, if they have changed.
    pub fn update(paths: &Paths, addresses: &[String]) {
        Self::parse(addresses).store(paths);
    }

    /// Stores an address before the others.
    pub fn add(paths: &Paths, address: &str) {
        let peers = Self::read(paths).preferring(address.parse().ok());
        peers.store(paths);
    }

    fn store(&self, paths: &Paths) {
        if self.control.is_empty() || *self == Self::read(paths) {
            return;
        }
        if let Err(error) = self.write(paths) {
            tracing::warn!(%error, "could not store the addresses of the control nodes");
        }
    }

    /// Parses addresses and skips invalid ones.
    pub fn parse(addresses: &[String]) -> Self {
        Self {
            control: addresses
                .iter()
                .filter_map(|address| address.parse().ok())
                .collect(),
        }
    }
}
