//! The public listening sockets: bound once, held for as long as the holder lives, handed to the
//! processes that serve them. While no process accepts, connections wait in the backlog.

use std::{
    collections::BTreeMap,
    fs, io,
    net::SocketAddr,
    os::fd::{AsFd, OwnedFd},
    path::PathBuf,
    time::Instant,
};

use fleet_proto::internal::{HeldListener, HeldListeners};
use prost::Message as _;
use rustix::net::{AddressFamily, Shutdown, SocketFlags, SocketType, sockopt};

use super::record;

/// Connections that may wait to be accepted; the kernel caps it at net.core.somaxconn (4096).
const BACKLOG: i32 = 4096;

pub(super) struct Listeners {
    path: PathBuf,
    sockets: BTreeMap<String, Socket>,
    /// What was bound under a name before, and until when, for as long as nobody who was started later serves.
    /// Somebody may ask for it again, and it could not be bound a second time while it is served.
    former: Vec<(String, Socket, Instant)>,
    /// Known from the record of an earlier holder, not yet in our hands.
    lost: Vec<HeldListener>,
}

struct Socket {
    asked: SocketAddr,
    bound: SocketAddr,
    fd: OwnedFd,
}

impl Socket {
    /// Nobody listens here any more, also not those to whom it was handed: a process that was replaced may live
    /// for long, and clients would wait in a backlog that nobody looks at.
    fn end(self) {
        if let Err(error) = rustix::net::shutdown(&self.fd, Shutdown::Both) {
            tracing::warn!(address = %self.bound, %error, "a port may stay open for a while");
        }
    }
}

/// Why there is no such listener.
#[derive(Debug, thiserror::Error)]
pub(super) enum Error {
    #[error(
        "{asked} cannot be bound while {bound} is served, which it overlaps; stop the node before its start: \
         fleetd stop"
    )]
    Overlaps {
        bound: SocketAddr,
        asked: SocketAddr,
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
    /// Reads what an earlier holder had bound.
    pub(super) fn open(path: PathBuf) -> Self {
        let lost = fs::read(&path)
            .ok()
            .and_then(|bytes| HeldListeners::decode(&bytes[..]).ok());
        let lost = lost
            .filter(|list| list.version <= record::VERSION)
            .unwrap_or_default()
            .listeners;
        Self {
            path,
            sockets: BTreeMap::new(),
            former: Vec::new(),
            lost,
        }
    }

    /// Binds `asked` under `name`, or returns what is bound. What was bound elsewhere under that name is served
    /// until this is.
    pub(super) fn listen(&mut self, name: &str, asked: SocketAddr) -> Result<SocketAddr, Error> {
        let is_asked = |socket: &&Socket| socket.asked == asked || socket.bound == asked;
        if let Some(socket) = self.sockets.get(name).filter(is_asked) {
            return Ok(socket.bound);
        }
        let mut former = self.former.iter();
        if let Some(at) = former.position(|(of, socket, _)| of == name && is_asked(&socket)) {
            let (_, back, _) = self.former.swap_remove(at);
            let bound = back.bound;
            self.keep(name, back).map_err(Error::Record)?;
            return Ok(bound);
        }
        // A port the kernel chose for an earlier holder stays the same.
        let before = self
            .lost
            .iter()
            .find(|lost| lost.name == name && lost.asked == asked.to_string());
        let address = before
            .and_then(|lost| lost.bound.parse().ok())
            .unwrap_or(asked);
        let held = self.sockets.values();
        let held = held.chain(self.former.iter().map(|(_, socket, _)| socket));
        let mut held = held.map(|socket| socket.bound);
        let in_the_way = held.find(|bound| overlap(*bound, address));
        let failed = |source: io::Error| match in_the_way {
            Some(bound) if is_taken(&source) => Error::Overlaps { bound, asked },
            _ => Error::Bind { address, source },
        };
        let fd = bind(address).map_err(failed)?;
        let bound = local_address(&fd).map_err(failed)?;
        let socket = Socket { asked, bound, fd };
        self.keep(name, socket).map_err(Error::Record)?;
        Ok(bound)
    }

    /// Somebody serves who was started then, with what was bound.
    pub(super) fn served(&mut self, started: Instant) {
        let over = self
            .former
            .extract_if(.., |(_, _, until)| *until <= started);
        over.for_each(|(_, socket, _)| socket.end());
    }

    /// Keeps what is bound under `name` no longer.
    pub(super) fn let_go(&mut self, name: &str) -> io::Result<()> {
        let known = self.lost.len();
        self.lost.retain(|lost| lost.name != name);
        let former = self.former.extract_if(.., |(of, _, _)| of == name);
        former.for_each(|(_, socket, _)| socket.end());
        let socket = self.sockets.remove(name);
        let held = socket.map(Socket::end).is_some();
        match held || self.lost.len() < known {
            true => self.save(),
            false => Ok(()),
        }
    }

    pub(super) fn get(&self, name: &str) -> Option<&OwnedFd> {
        self.sockets.get(name).map(|socket| &socket.fd)
    }

    /// Takes sockets back from a process of an earlier holder, which still has them.
    pub(super) fn recover(&mut self, pid: u32, pidfd: &OwnedFd) {
        let mut missing: Vec<_> = self
            .lost
            .iter()
            .filter(|lost| !self.sockets.contains_key(&lost.name))
            .cloned()
            .collect();
        for number in descriptors(pid) {
            if missing.is_empty() {
                return;
            }
            let Some((fd, address)) = listening_copy(pidfd, number) else {
                continue;
            };
            let Some(found) = missing
                .iter()
                .position(|lost| lost.bound == address.to_string())
            else {
                continue;
            };
            let lost = missing.swap_remove(found);
            let asked = lost.asked.parse().unwrap_or(address);
            let bound = address;
            if let Err(error) = self.keep(&lost.name, Socket { asked, bound, fd }) {
                tracing::warn!(%error, "list of listeners cannot be written");
            }
        }
    }

    /// Binds again what no process had any more.
    pub(super) fn rebind_lost(&mut self) {
        for lost in self.lost.clone() {
            let Ok(asked) = lost.asked.parse() else {
                continue;
            };
            if !self.sockets.contains_key(&lost.name)
                && let Err(error) = self.listen(&lost.name, asked)
            {
                // Tried again when the agent asks for it.
                tracing::warn!(name = lost.name, %error, "listener of an earlier holder is lost");
            }
        }
    }

    fn keep(&mut self, name: &str, socket: Socket) -> io::Result<()> {
        let before = self.sockets.insert(name.to_owned(), socket);
        let before = before.map(|socket| (name.to_owned(), socket, Instant::now()));
        self.former.extend(before);
        self.save()
    }

    fn save(&self) -> io::Result<()> {
        let listeners = self.sockets.iter().map(|(name, socket)| HeldListener {
            name: name.clone(),
            asked: socket.asked.to_string(),
            bound: socket.bound.to_string(),
        });
        let mut listeners: Vec<_> = listeners.collect();
        listeners.extend(
            self.lost
                .iter()
                .filter(|lost| !self.sockets.contains_key(&lost.name))
                .cloned(),
        );
        record::replace(
            &self.path,
            &HeldListeners {
                version: record::VERSION,
                listeners,
            }
            .encode_to_vec(),
        )
    }
}

/// A listening TCP socket that does not block, as every server of ours expects it.
fn bind(address: SocketAddr) -> io::Result<OwnedFd> {
    let family = if address.is_ipv4() {
        AddressFamily::INET
    } else {
        AddressFamily::INET6
    };
    let flags = SocketFlags::CLOEXEC | SocketFlags::NONBLOCK;
    let fd = rustix::net::socket_with(family, SocketType::STREAM, flags, None)?;
    // Connections of an earlier life in TIME_WAIT do not keep the port.
    sockopt::set_socket_reuseaddr(&fd, true)?;
    rustix::net::bind(&fd, &address)?;
    rustix::net::listen(&fd, BACKLOG)?;
    Ok(fd)
}

fn is_taken(error: &io::Error) -> bool {
    error.kind() == io::ErrorKind::AddrInUse
}

/// Whether one of them keeps the other from being bound.
fn overlap(one: SocketAddr, other: SocketAddr) -> bool {
    let all = one.ip().is_unspecified() || other.ip().is_unspecified();
    one.port() == other.port() && (all || one.ip() == other.ip())
}

fn local_address(fd: &impl AsFd) -> io::Result<SocketAddr> {
    Ok(rustix::net::getsockname(fd)?.try_into()?)
}

/// The descriptors a process has, lowest first: listeners were given to it as 3 and up.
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

/// A copy of a descriptor of another process, if it is a listening internet socket.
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
    fn a_name_has_one_socket_at_a_time() {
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
        // Back, and there again.
        assert_eq!(listeners.listen("http", bound).unwrap(), bound);
        assert_eq!(listeners.listen("http", next).unwrap(), next);
        std::net::TcpStream::connect(bound).unwrap();
        // Whoever was started before may serve that.
        listeners.served(before);
        std::net::TcpStream::connect(bound).unwrap();
        listeners.served(Instant::now());
        std::net::TcpStream::connect(bound).unwrap_err();
        // Who serves it has it for longer than that, and keeps nobody from binding it anew.
        let _served = listeners.get("http").unwrap().try_clone().unwrap();
        listeners.let_go("http").unwrap();
        std::net::TcpStream::connect(next).unwrap_err();
        assert_eq!(listeners.listen("http", next).unwrap(), next);
        std::net::TcpStream::connect(next).unwrap();
        listeners.let_go("http").unwrap();
        // The next holder does not bind it again.
        let mut later = Listeners::open(dir.path().join("listeners"));
        later.rebind_lost();
        assert!(later.get("http").is_none());
    }

    #[test]
    fn a_port_the_kernel_chose_stays_the_same_for_the_next_holder() {
        let dir = tempfile::tempdir().unwrap();
        let any: SocketAddr = "127.0.0.1:0".parse().unwrap();
        let path = dir.path().join("listeners");
        let bound = Listeners::open(path.clone()).listen("http", any).unwrap();
        let mut next = Listeners::open(path);
        next.rebind_lost();
        assert_eq!(next.listen("http", any).unwrap(), bound);
    }
}
