//! The file in which the worker passes the links of a frontend to its keepers.

use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};

use fleet_model::{ids::FrontendId, port::TransportPort, process::assignment::Link};
use fleet_wire::Wire;
use rustix::fs::{CWD, Mode, OFlags};
use tokio::net::unix::pipe;

/// The extension of a FIFO beside the file, which gets a byte after each change. inotify has only 128
/// instances for all processes of root.
const CHANGES: &str = "changed";

#[derive(Clone, Debug, Default, PartialEq, Eq, Wire)]
pub struct LinkFile {
    /// The loopback ports of the gateway to which the keeper relays UDP. A keeper that still runs
    /// 0.2.0 reads only this field, and also finds its TCP ports here.
    #[wire(1)]
    pub links: Vec<Link>,
    /// Takes all TCP connections.
    #[wire(2)]
    pub gateway: Option<GatewayLinks>,
    /// The host names that refuse TCP connections, except on some ports.
    #[wire(3)]
    pub closed: Vec<ClosedHost>,
}

#[derive(Clone, Debug, PartialEq, Eq, Wire)]
pub struct ClosedHost {
    #[wire(1)]
    pub name: String,
    #[wire(2)]
    pub open_ports: BTreeSet<u16>,
}

#[derive(Clone, Debug, PartialEq, Eq, Wire)]
pub struct GatewayLinks {
    #[wire(1)]
    pub socket: PathBuf,
    #[wire(2)]
    pub caller: FrontendId,
    /// Each host name, with the name of its destination.
    #[wire(3)]
    pub hosts: Vec<(String, String)>,
    #[wire(4)]
    pub neighbors: Vec<Neighbor>,
    /// The destinations in a switchover. Their connections stay, although no neighbor is listed.
    #[wire(5)]
    pub switching: Vec<String>,
}

/// A process on the same node that is the only target of a destination.
#[derive(Clone, Debug, PartialEq, Eq, Wire)]
pub struct Neighbor {
    #[wire(1)]
    pub destination: String,
    /// Its socket for any port. Only a container has one.
    #[wire(2)]
    pub keeper: PathBuf,
    /// Its connections end when it is no longer listed.
    #[wire(3)]
    pub fails_over: bool,
}

impl LinkFile {
    /// Replaces the file, and wakes its keeper.
    pub fn write(&self, path: &Path) -> io::Result<()> {
        fleet_network::files::write(path, self)?;
        let flags = OFlags::RDWR | OFlags::NONBLOCK | OFlags::CLOEXEC;
        // Keepers also poll the file.
        let fifo = rustix::fs::open(path.with_extension(CHANGES), flags, Mode::empty());
        let _ = fifo.and_then(|it| rustix::io::write(it, &[0]));
        Ok(())
    }

    pub(super) fn changes(path: &Path) -> io::Result<pipe::Receiver> {
        let fifo = path.with_extension(CHANGES);
        // It exists after an init step.
        let _ = rustix::fs::mkfifoat(CWD, &fifo, Mode::from(0o600));
        pipe::OpenOptions::new()
            .read_write(true)
            .open_receiver(fifo)
    }

    pub(super) fn hosts(&self) -> BTreeSet<&String> {
        let of_gateway = self.gateway.iter().flat_map(|it| &it.hosts);
        let own = self.links.iter().flat_map(|link| &link.hosts);
        own.chain(of_gateway.map(|(host, _)| host)).collect()
    }

    pub(super) fn targets(&self, host: &String, port: TransportPort) -> &[String] {
        let link = self
            .links
            .iter()
            .find(|it| it.port == port && it.hosts.contains(host));
        link.map_or(&[], |link| &link.targets)
    }
}
