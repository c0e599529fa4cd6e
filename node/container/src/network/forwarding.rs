//! IPv4 forwarding, enabled per interface.
//!
//! `net.ipv4.ip_forward` is never written. An interface that did not forward gets the value 2. The
//! kernel treats 2 like 1, but for fleet it marks an interface that nftables rules must restrict to
//! the traffic of containers. When Docker or an operator sets `ip_forward`, the kernel overwrites
//! every value with 1, which lifts the restriction.

use std::collections::BTreeSet;
use std::{fs, io};

use super::{Error, INTERFACE_PREFIX};

const DIRECTORY: &str = "/proc/sys/net/ipv4/conf";
const OFF: &str = "0";
const CONTAINERS_ONLY: &str = "2";

/// The forwarding state of the machine's interfaces.
#[derive(Default, PartialEq, Eq)]
pub(super) struct Forwarding {
    pub(super) has_containers: bool,
    /// Interfaces that do not forward, including those of containers.
    off: BTreeSet<String>,
    /// Interfaces that must forward nothing but replies to containers.
    pub(super) restricted: BTreeSet<String>,
}

impl Forwarding {
    pub(super) fn read() -> Result<Self, Error> {
        let entries = fs::read_dir(DIRECTORY).map_err(Error::io(format!("read {DIRECTORY}")))?;
        let names = entries.filter_map(|entry| entry.ok()?.file_name().into_string().ok());
        let mut state = Self::default();
        for name in names {
            // Also skip names that cannot be quoted in an nftables rule, because no rule could
            // restrict those interfaces.
            if matches!(&*name, "all" | "default" | "lo") || name.contains(['"', '\\', '*']) {
                continue;
            }
            let Some(value) = value(&name) else { continue };
            if value == OFF {
                state.off.insert(name.clone());
            }
            if name.starts_with(INTERFACE_PREFIX) {
                state.has_containers = true;
            } else if value == OFF || value == CONTAINERS_ONLY {
                state.restricted.insert(name);
            }
        }
        Ok(state)
    }

    /// Whether [`Self::disable`] has anything to undo.
    pub(super) fn is_modified(&self) -> bool {
        !self.restricted.is_subset(&self.off)
    }

    pub(super) fn enable(&self) -> Result<(), Error> {
        replace(&self.off, OFF, CONTAINERS_ONLY)
    }

    pub(super) fn disable(&self) -> Result<(), Error> {
        replace(&self.restricted, CONTAINERS_ONLY, OFF)
    }
}

fn path(interface: &str) -> String {
    format!("{DIRECTORY}/{interface}/forwarding")
}

fn value(interface: &str) -> Option<String> {
    Some(fs::read_to_string(path(interface)).ok()?.trim().to_owned())
}

/// Changes the forwarding value from `old` to `new`. Skips interfaces that were changed or removed
/// since they were listed.
fn replace(interfaces: &BTreeSet<String>, old: &str, new: &str) -> Result<(), Error> {
    for interface in interfaces {
        if value(interface).as_deref() == Some(old)
            && let Err(error) = fs::write(path(interface), new)
            && error.kind() != io::ErrorKind::NotFound
        {
            return Err(Error::io(format!("write {}", path(interface)))(error));
        }
    }
    Ok(())
}
