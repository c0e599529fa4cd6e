//! The settings of containers.

use std::{net::IpAddr, path::PathBuf};

use super::{Network, Range, SettingsError, file::File};

/// The number of user and group ids in the user namespace of one container.
const IDS_PER_CONTAINER: u32 = 1 << 16;

/// The default range. It has ids for 4,096 containers, and is inside the range that systemd leaves
/// to container managers.
const DEFAULT_IDS: Range = Range::new(0x4000_0000, 0x4fff_ffff);

/// The standard directories of the Container Device Interface.
const CDI_DIRS: [&str; 2] = ["/etc/cdi", "/var/run/cdi"];

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Containers {
    /// The host ids that users and groups of containers are mapped to.
    pub ids: Range,
    /// The IP range from which containers get their addresses. `None`: a private range that no
    /// route of the machine covers.
    pub network: Option<Network>,
    pub allow_privileged: bool,
    pub allow_link_local: bool,
    /// The directories with the specifications of GPUs.
    pub cdi_dirs: Vec<PathBuf>,
}

impl Containers {
    pub(super) fn resolve(file: &File) -> Result<Self, SettingsError> {
        let ids = file.container_ids.clone().map(|text| {
            let ids = text.parse().ok().filter(usable_ids);
            ids.ok_or(SettingsError::ContainerIds(text))
        });
        let network = file.container_network.clone().map(|text| {
            let network = text.parse().ok().filter(usable_network);
            network.ok_or(SettingsError::ContainerNetwork(text))
        });
        let default_dirs = || CDI_DIRS.map(PathBuf::from).into();
        Ok(Self {
            ids: ids.unwrap_or(Ok(DEFAULT_IDS))?,
            network: network.transpose()?,
            allow_privileged: file.allow_privileged == Some(true),
            allow_link_local: file.allow_link_local == Some(true),
            cdi_dirs: file.cdi_dirs.clone().unwrap_or_else(default_dirs),
        })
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
