//! Reserves ports for daemons that run at the same time as other daemons and tests.
//!
//! A daemon gets its ports before it starts and keeps them across restarts. Binding port 0 is not
//! enough, because another process could take the port during a restart. A [`PortBlock`] is a range
//! that belongs to the process that locks its file. All blocks are below the range of ephemeral
//! ports.

use std::fs::{File, OpenOptions, TryLockError};
use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::ops::RangeInclusive;
use std::path::PathBuf;

use anyhow::{Context as _, Result, bail};

/// The range of all blocks. It ends at 30000, because fleet assigns the ports above to the TCP and
/// UDP listeners of apps, and Linux uses 32768 and above for ephemeral ports.
const FIRST_PORT: u16 = 10_400;
const PORT_LIMIT: u16 = 30_000;
const BLOCK_SIZE: u16 = 100;
/// The number of fixed ports: those at the start of a block, which are not for frontends.
const FIXED_PORTS: u16 = 10;

/// 100 ports for one node, reserved until the value is dropped.
#[derive(Debug)]
pub struct PortBlock {
    base: u16,
    _lock: File,
}

impl PortBlock {
    /// Reserves the first block that is not locked and whose fixed ports are free.
    pub fn reserve() -> Result<PortBlock> {
        let dir = lock_dir()?;
        // Concurrent test processes start their search at different blocks.
        let blocks = (PORT_LIMIT - FIRST_PORT) / BLOCK_SIZE;
        let start = u16::try_from(std::process::id() % u32::from(blocks))?;
        for step in 0..blocks {
            let base = FIRST_PORT + (start + step) % blocks * BLOCK_SIZE;
            let path = dir.join(format!("{base}.lock"));
            let lock = OpenOptions::new()
                .create(true)
                .truncate(false)
                .write(true)
                .open(&path)
                .with_context(|| format!("opening {}", path.display()))?;
            match lock.try_lock() {
                Ok(()) => {}
                Err(TryLockError::WouldBlock) => continue,
                Err(TryLockError::Error(e)) => return Err(e).context("locking a port block"),
            }
            if (base..base + FIXED_PORTS).all(is_free) {
                return Ok(PortBlock { base, _lock: lock });
            }
        }
        bail!("all {blocks} port blocks between {FIRST_PORT} and {PORT_LIMIT} are in use")
    }

    /// Returns the API address of the control process.
    pub fn api(&self) -> SocketAddr {
        local(self.base)
    }

    /// Returns the HTTP address of the ingress.
    pub fn http(&self) -> SocketAddr {
        local(self.base + 1)
    }

    /// Returns the HTTPS address of the ingress.
    pub fn https(&self) -> SocketAddr {
        local(self.base + 3)
    }

    /// Returns the metrics address of the ingress. The control process serves its metrics on the
    /// next port.
    pub fn metrics(&self) -> SocketAddr {
        local(self.base + 4)
    }

    pub fn ssh(&self) -> SocketAddr {
        local(self.base + 6)
    }

    pub fn gateway(&self) -> SocketAddr {
        local(self.base + 7)
    }

    /// Returns an address for the test's own use.
    pub fn spare(&self) -> SocketAddr {
        local(self.base + 2)
    }

    /// Returns the ports for the node's frontends.
    pub fn frontends(&self) -> RangeInclusive<u16> {
        self.base + FIXED_PORTS..=self.base + BLOCK_SIZE - 1
    }

    /// Returns the user ids for the node's frontends. Nodes on one machine must not share them, so
    /// the default range of fleetd is divided in the same way as the ports.
    pub fn uids(&self) -> RangeInclusive<u32> {
        let first = 1_900_000_000 + u32::from(self.base);
        first..=first + u32::from(BLOCK_SIZE) - 1
    }
}

fn local(port: u16) -> SocketAddr {
    SocketAddr::from((Ipv4Addr::LOCALHOST, port))
}

fn is_free(port: u16) -> bool {
    TcpListener::bind(local(port)).is_ok()
}

/// Each user has one, because the files of a run as root stay, and others cannot open them.
fn lock_dir() -> Result<PathBuf> {
    let user = rustix::process::geteuid().as_raw();
    let dir = std::env::temp_dir().join(format!("fleet-test-ports-{user}"));
    std::fs::create_dir_all(&dir).with_context(|| format!("creating {}", dir.display()))?;
    Ok(dir)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn two_blocks_do_not_overlap() {
        let one = PortBlock::reserve().unwrap();
        let two = PortBlock::reserve().unwrap();
        assert_ne!(one.api(), two.api());
        assert!(!one.frontends().contains(two.frontends().start()));
        assert!(!one.frontends().contains(&one.http().port()));
    }
}
