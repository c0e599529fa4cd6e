//! The settings of containers.

use std::{net::IpAddr, path::PathBuf};

use super::{Flags, Network, Range, file::File};

/// The number of user and group ids in the user namespace of one container.
const IDS_PER_CONTAINER: u32 = 1 << 16;

/// The default range. It has ids for 4,096 containers, and is inside the range that systemd leaves
/// to container managers.
const DEFAULT_IDS: Range = Range::new(0x4000_0000, 0x4fff_ffff);

/// The standard directories of the Container Device Interface.
const CDI_DIRS: [&str; 2] = ["/etc/cdi", "/var/run/cdi"];

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Containers {
    pub(super) configured_ids: Option<Range>,
    /// The IP range from which containers get their addresses. `None`: a private range that no
    /// route of the machine covers.
    pub network: Option<Network>,
    pub allow_privileged: bool,
    pub allow_link_local: bool,
    pub(super) configured_cdi_dirs: Option<Vec<PathBuf>>,
}

#[derive(Debug, thiserror::Error)]
pub enum ContainersError {
    #[error(
        "container_ids {0:?} must be FIRST-LAST with at least 65536 ids, start at a multiple of \
         65536 above 0, and end below 2147483648"
    )]
    Ids(String),
    #[error("container_network {0:?} must be an IPv4 network of size /8 to /24")]
    Network(String),
}

impl Containers {
    pub(super) fn resolve(flags: &Flags, file: &File) -> Result<Self, ContainersError> {
        let ids = flags
            .container_ids
            .clone()
            .or_else(|| file.container_ids.clone());
        let network = flags
            .container_network
            .clone()
            .or_else(|| file.container_network.clone());
        let ids = ids.map(|text| {
            text.parse()
                .ok()
                .filter(usable_ids)
                .ok_or(ContainersError::Ids(text))
        });
        let network = network.map(|text| {
            text.parse()
                .ok()
                .filter(usable_network)
                .ok_or(ContainersError::Network(text))
        });
        Ok(Self {
            configured_ids: ids.transpose()?,
            network: network.transpose()?,
            allow_privileged: flags.allow_privileged.or(file.allow_privileged) == Some(true),
            allow_link_local: flags.allow_link_local.or(file.allow_link_local) == Some(true),
            configured_cdi_dirs: flags.cdi_dirs.clone().or_else(|| file.cdi_dirs.clone()),
        })
    }

    /// The directories with the specifications of GPUs.
    pub fn cdi_dirs(&self) -> Vec<PathBuf> {
        let configured = self.configured_cdi_dirs.clone();
        configured.unwrap_or_else(|| CDI_DIRS.map(PathBuf::from).into())
    }

    /// The host ids that users and groups of containers are mapped to.
    pub fn ids(&self) -> Range {
        self.configured_ids.unwrap_or(DEFAULT_IDS)
    }
}

fn usable_ids(ids: &Range) -> bool {
    ids.first() > 0
        && ids.first().is_multiple_of(IDS_PER_CONTAINER)
        && ids.count() >= u64::from(IDS_PER_CONTAINER)
        && i32::try_from(ids.last()).is_ok()
}

fn usable_network(network: &Network) -> bool {
    match (network.first(), network.last()) {
        (IpAddr::V4(first), IpAddr::V4(last)) => {
            (0xff..=0xff_ffff).contains(&(last.to_bits() - first.to_bits()))
        }
        _ => false,
    }
}
