//! The public listening sockets. The supervisor binds each once, keeps it open and passes it to the
//! processes that serve it. While no process accepts, connections wait in the backlog.

use std::{
    collections::BTreeMap,
    fs, io,
    net::SocketAddr,
    os::fd::{AsFd, OwnedFd},
    path::PathBuf,
    time::Instant,
};

use fleet_wire::Wire as _;
use rustix::net::{AddressFamily, Shutdown, SocketFlags, SocketType, sockopt};

use super::record::{self, ListenerList, ListenerRecord};

/// The kernel caps it at net.core.somaxconn (4096).
const BACKLOG: i32 = 4096;

pub(super) struct Listeners {
    path: PathBuf,
    sockets: BTreeMap<String, Socket>,
    /// Sockets that were replaced, with their names and the time of replacement. They stay open
    /// until a process that started after that time is ready. If `listen` is called for such an
    /// address again, the socket is reused, because an address cannot be bound twice.
    replaced: Vec<(String, Socket, Instant)>,
    /// The previous supervisor's sockets, recovered or not.
    earlier: Vec<ListenerRecord>,
}

struct Socket {
    requested: SocketAddr,
    bound: SocketAddr,
    fd: OwnedFd,
}

impl Socket {
    /// Stops listening, also in processes that inherited the socket. A replaced process can run for
    /// a long time, and clients would wait in a backlog that it no longer accepts from.
    fn close(self) {
        if let Err(error) = rustix::net::shutdown(&self.fd, Shutdown::Both) {
            tracing::warn!(address = %self.bound, %error, "a port may stay open for a while");
        }
    }
}

/// Why a listener could not be opened.
#[derive(Debug, thiserror::Error)]
pub(super) enum Error {
    #[error(
        "{requested} overlaps {bound}, which is in use; stop the node before starting it again: \
         fleetd stop"
    )]
    Overlaps {
        bound: SocketAddr,
        requested: SocketAddr,
    },
    #[error("{address} cannot be bound: {source}")]
    Bind {
        address: SocketAddr,
        source: io::Error,
    },
    #[error("the list of listeners cannot be written: {0}")]
    Record(io::Error),
}

impl Listeners {
    /// Loads the list of sockets that the previous supervisor had bound.
    pub(super) fn open(path: PathBuf) -> Self {
        let list = fs::read(&path)
            .ok()
            .and_then(|bytes| ListenerList::decode(&bytes[..]).ok());
        let earlier = list
            .filter(|list| list.version <= record::VERSION)
            .unwrap_or_default()
            .listeners;
        Self {
            path,
            sockets: BTreeMap::new(),
            replaced: Vec::new(),
            earlier,
        }
    }

    /// Binds `requested` under `name`, or returns the existing socket's address. A previous socket
    /// with that name stays open until a process that has the new one is ready. With a name that ends
    /// in `6`, an IPv6 socket leaves IPv4 to another.
    pub(super) fn listen(
        &mut self,
        name: &str,
        requested: SocketAddr,
    ) -> Result<SocketAddr, Error> {
        let is_requested =
            |socket: &&Socket| socket.requested == requested || socket.bound == requested;
        if let Some(socket) = self.sockets.get(name).filter(is_requested) {
            return Ok(socket.bound);
        }
        let mut replaced = self.replaced.iter();
        if let Some(at) = replaced
            .position(|(socket_name, socket, _)| socket_name == name && is_requested(&socket))
        {
            let (_, restored, _) = self.replaced.swap_remove(at);
            let bound = restored.bound;
            self.insert(name, restored).map_err(Error::Record)?;
            return Ok(bound);
        }
        // Keep the port that the kernel chose for the previous supervisor.
        let previous = self
            .earlier
            .iter()
            .find(|entry| entry.name == name && entry.requested == requested.to_string());
        let address = previous
            .and_then(|entry| entry.bound.parse().ok())
            .unwrap_or(requested);
        let open_sockets = self.sockets.values();
        let open_sockets = open_sockets.chain(self.replaced.iter().map(|(_, socket, _)| socket));
        let mut open_sockets = open_sockets.map(|socket| socket.bound);
        let conflict = open_sockets.find(|bound| overlap(*bound, address));
        let failed = |source: io::Error| match conflict {
            Some(bound) if source.kind() == io::ErrorKind::AddrInUse => {
                Error::Overlaps { bound, requested }
            }
            _ => Error::Bind { address, source },
        };
        let fd = bind(address, name.ends_with('6')).map_err(failed)?;
        let bound = local_address(&fd).map_err(failed)?;
        let socket = Socket {
            requested,
            bound,
            fd,
        };
        self.insert(name, socket).map_err(Error::Record)?;
        Ok(bound)
    }

    /// Closes the sockets that were replaced before `started`, the start time of a process that is
    /// now ready.
    pub(super) fn close_replaced(&mut self, started: Instant) {
        let obsolete = self
            .replaced
            .extract_if(.., |(_, _, replaced_at)| *replaced_at <= started);
        obsolete.for_each(|(_, socket, _)| socket.close());
    }

    /// Closes all sockets with this name.
    pub(super) fn close(&mut self, name: &str) -> io::Result<()> {
        let earlier_count = self.earlier.len();
        self.earlier.retain(|entry| entry.name != name);
        let replaced = self
            .replaced
            .extract_if(.., |(socket_name, _, _)| socket_name == name);
        replaced.for_each(|(_, socket, _)| socket.close());
        let socket = self.sockets.remove(name);
        let was_open = socket.map(Socket::close).is_some();
        match was_open || self.earlier.len() < earlier_count {
            true => self.save(),
            false => Ok(()),
        }
    }

    pub(super) fn get(&self, name: &str) -> Option<&OwnedFd> {
        self.sockets.get(name).map(|socket| &socket.fd)
    }

    /// Recovers sockets from a process that the previous supervisor started and that still has them
    /// open.
    pub(super) fn recover(&mut self, pid: u32, pidfd: &OwnedFd) {
        let mut missing: Vec<_> = self.missing().cloned().collect();
        for number in descriptors(pid) {
            if missing.is_empty() {
                return;
            }
            let Some((fd, address)) = listening_copy(pidfd, number) else {
                continue;
            };
            let Some(found) = missing
                .iter()
                .position(|entry| entry.bound == address.to_string())
            else {
                continue;
            };
            let entry = missing.swap_remove(found);
            let requested = entry.requested.parse().unwrap_or(address);
            let socket = Socket {
                requested,
                bound: address,
                fd,
            };
            if let Err(error) = self.insert(&entry.name, socket) {
                tracing::warn!(%error, "list of listeners cannot be written");
            }
        }
    }

    /// Binds the sockets that could not be recovered.
    pub(super) fn rebind_unrecovered(&mut self) {
        for entry in self.earlier.clone() {
            let Ok(requested) = entry.requested.parse() else {
                continue;
            };
            if !self.sockets.contains_key(&entry.name)
                && let Err(error) = self.listen(&entry.name, requested)
            {
                // The agent's next `Listen` request retries.
                tracing::warn!(name = entry.name, %error, "listener of an earlier supervisor is lost");
            }
        }
    }

    /// Returns the listeners of the previous supervisor for which no socket is open.
    fn missing(&self) -> impl Iterator<Item = &ListenerRecord> {
        let earlier = self.earlier.iter();
        earlier.filter(|entry| !self.sockets.contains_key(&entry.name))
    }

    fn insert(&mut self, name: &str, socket: Socket) -> io::Result<()> {
        let previous = self.sockets.insert(name.to_owned(), socket);
        let previous = previous.map(|socket| (name.to_owned(), socket, Instant::now()));
        self.replaced.extend(previous);
        self.save()
    }

    fn save(&self) -> io::Result<()> {
        let listeners = self.sockets.iter().map(|(name, socket)| ListenerRecord {
            name: name.clone(),
            requested: socket.requested.to_string(),
            bound: socket.bound.to_string(),
        });
        let mut listeners: Vec<_> = listeners.collect();
        listeners.extend(self.missing().cloned());
        let list = ListenerList {
            version: record::VERSION,
            listeners,
        };
        record::replace(&self.path, &list.encode())
    }
}

/// Returns a non-blocking listening TCP socket.
fn bind(address: SocketAddr, is_ipv6_only: bool) -> io::Result<OwnedFd> {
    let family = if address.is_ipv4() {
        AddressFamily::INET
    } else {
        AddressFamily::INET6
    };
    let flags = SocketFlags::CLOEXEC | SocketFlags::NONBLOCK;
    let fd = rustix::net::socket_with(family, SocketType::STREAM, flags, None)?;
    // Connections in TIME_WAIT must not block the port.
    sockopt::set_socket_reuseaddr(&fd, true)?;
    if is_ipv6_only && address.is_ipv6() {
        sockopt::set_ipv6_v6only(&fd, true)?;
    }
    rustix::net::bind(&fd, &address)?;
    rustix::net::listen(&fd, BACKLOG)?;
    Ok(fd)
}

/// Returns whether the two addresses cannot be bound at the same time.
fn overlap(one: SocketAddr, other: SocketAddr) -> bool {
    let all = one.ip().is_unspecified() || other.ip().is_unspecified();
    one.port() == other.port() && (all || one.ip() == other.ip())
}

fn local_address(fd: &impl AsFd) -> io::Result<SocketAddr> {
    Ok(rustix::net::getsockname(fd)?.try_into()?)
}

/// Returns the descriptors of a process in ascending order, so that its inherited listeners, which
/// are numbered from 3, are found early.
fn descriptors(pid: u32) -> Vec<i32> {
    let entries = fs::read_dir(format!("/proc/{pid}/fd"))
        .into_iter()
        .flatten()
        .flatten();
    let mut numbers: Vec<i32> = entries
        .filter_map(|entry| entry.file_name().to_str()?.parse().ok())
        .collect();
    numbers.sort_unstable();
    numbers
}

/// Duplicates a descriptor of another process, if it is a listening IP socket.
fn listening_copy(pidfd: &OwnedFd, number: i32) -> Option<(OwnedFd, SocketAddr)> {
    let fd = rustix::process::pidfd_getfd(pidfd, number, rustix::process::PidfdGetfdFlags::empty())
        .ok()?;
    let listens = sockopt::socket_acceptconn(&fd).unwrap_or(false);
    let address = local_address(&fd).ok()?;
    rustix::io::fcntl_setfd(&fd, rustix::io::FdFlags::CLOEXEC).ok()?;
    listens.then_some((fd, address))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn sockets_are_reused_replaced_and_closed_by_name() {
        let dir = tempfile::tempdir().unwrap();
        let mut listeners = Listeners::open(dir.path().join("listeners"));
        let any: SocketAddr = "127.0.0.1:0".parse().unwrap();
        let bound = listeners.listen("http", any).unwrap();
        assert_ne!(bound.port(), 0);
        assert_eq!(listeners.listen("http", any).unwrap(), bound);
        assert_eq!(listeners.listen("http", bound).unwrap(), bound);
        assert!(matches!(
            listeners.listen("other", bound),
            Err(Error::Overlaps { .. })
        ));
        let everywhere = SocketAddr::from(([0, 0, 0, 0], bound.port()));
        assert!(matches!(
            listeners.listen("http", everywhere),
            Err(Error::Overlaps { .. })
        ));
        std::net::TcpStream::connect(bound).unwrap();

        let before = Instant::now();
        let next = listeners
            .listen("http", "127.0.0.2:0".parse().unwrap())
            .unwrap();
        std::net::TcpStream::connect(next).unwrap();
        // Switch to the first address and back.
        assert_eq!(listeners.listen("http", bound).unwrap(), bound);
        assert_eq!(listeners.listen("http", next).unwrap(), next);
        std::net::TcpStream::connect(bound).unwrap();
        // A process that started earlier may still serve the old socket.
        listeners.close_replaced(before);
        std::net::TcpStream::connect(bound).unwrap();
        listeners.close_replaced(Instant::now());
        std::net::TcpStream::connect(bound).unwrap_err();
        // A copy in another process does not prevent binding the address again.
        let _inherited_copy = listeners.get("http").unwrap().try_clone().unwrap();
        listeners.close("http").unwrap();
        std::net::TcpStream::connect(next).unwrap_err();
        assert_eq!(listeners.listen("http", next).unwrap(), next);
        std::net::TcpStream::connect(next).unwrap();
        listeners.close("http").unwrap();
        // The next supervisor does not bind it again.
        let mut restarted = Listeners::open(dir.path().join("listeners"));
        restarted.rebind_unrecovered();
        assert!(restarted.get("http").is_none());
    }

    #[test]
    fn a_port_the_kernel_chose_stays_the_same_for_the_next_supervisor() {
        let dir = tempfile::tempdir().unwrap();
        let any: SocketAddr = "127.0.0.1:0".parse().unwrap();
        let path = dir.path().join("listeners");
        let bound = Listeners::open(path.clone()).listen("http", any).unwrap();
        let mut next = Listeners::open(path);
        next.rebind_unrecovered();
        assert_eq!(next.listen("http", any).unwrap(), bound);
    }
}
