//! The files through which the processes of a node share what they know about the network.
//!
//! A writer replaces a file atomically, and a reader checks for that at each use. So the two need
//! no connection and can restart independently.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs::{self, File},
    io::{self, Read as _},
    os::unix::fs::MetadataExt as _,
    path::{Path, PathBuf},
    sync::{Arc, Mutex},
};

use fleet_model::{
    cluster::network::{self, NodeTable},
    ids::{FrontendId, NodeId},
    port::TransportPort,
    process::assignment::Destination,
};
use fleet_wire::{Wire, with};

use crate::lock;

/// Earlier source addresses of a node are forgotten.
const MAX_SOURCES: usize = 16;

/// The other nodes. The gateway writes this file durably, because it is needed after a reboot.
#[derive(Clone, Debug, Default, PartialEq, Eq, Wire)]
pub struct Nodes {
    #[wire(1)]
    pub(crate) cluster_id: String,
    /// The log index of `table`.
    #[wire(2)]
    pub(crate) index: u64,
    #[wire(3, with = with::or_default)]
    pub table: NodeTable,
    /// The path that worked last. A failure removes no entry.
    #[wire(4)]
    pub(crate) paths: BTreeMap<NodeId, network::Path>,
    /// The workers whose last probe has failed. A replaced gateway, which does not probe, reads this.
    #[wire(5)]
    pub(crate) unreachable: BTreeSet<NodeId>,
}

/// The processes of this node. The worker writes this file before it starts one.
#[derive(Clone, Debug, Default, PartialEq, Eq, Wire)]
pub struct Frontends {
    #[wire(1)]
    pub all: BTreeMap<FrontendId, Frontend>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Wire)]
pub struct Frontend {
    /// `APP/ENVIRONMENT`.
    #[wire(1)]
    pub environment: String,
    #[wire(2)]
    pub is_resource: bool,
    /// The IP address at which this machine reaches `ports`.
    #[wire(3)]
    pub host: String,
    /// Its ports of the node.
    #[wire(4)]
    pub ports: BTreeSet<TransportPort>,
    /// Always [`fleet_local::compat::PRIVATE`].
    #[wire(5)]
    pub private: bool,
    #[wire(6)]
    pub destinations: Vec<Destination>,
    #[wire(7)]
    pub loopback_ports: Vec<LoopbackPort>,
}

/// A port of the gateway on 127.0.0.1 that leads to one port of a destination.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Wire)]
pub struct LoopbackPort {
    #[wire(1)]
    pub destination: String,
    #[wire(2)]
    pub port: TransportPort,
    /// The number on which the gateway listens.
    #[wire(3)]
    pub number: u16,
}

impl Nodes {
    /// Applies the table of one control node, and returns whether anything has changed.
    pub(crate) fn merge(&mut self, index: u64, received: &NodeTable) -> bool {
        let mut table = match index >= self.index {
            true => received.clone(),
            false => self.table.clone(),
        };
        // Addresses are not in the log: a control node knows only those of its own connections.
        for (id, member) in &mut table.nodes {
            let both = [&self.table, received].map(|table| table.nodes.get(id));
            let both = both.into_iter().flatten();
            member.gateway = both.clone().rev().find_map(|it| it.gateway.clone());
            let mut seen = BTreeSet::new();
            // The addresses of a node that has moved may belong to a stranger.
            let sources = both
                .filter(|it| it.host == member.host)
                .flat_map(|it| &it.sources);
            member.sources = sources.filter(|it| seen.insert(*it)).cloned().collect();
            member
                .sources
                .drain(..seen.len().saturating_sub(MAX_SOURCES));
        }
        self.index = self.index.max(index);
        self.unreachable.retain(|id| table.nodes.contains_key(id));
        self.paths.retain(|id, _| table.nodes.contains_key(id));
        std::mem::replace(&mut self.table, table) != self.table
    }

    pub(crate) fn gateway(&self, node: NodeId) -> Option<&str> {
        self.table.nodes.get(&node)?.gateway.as_deref()
    }
}

impl Frontend {
    pub(crate) fn destination(&self, name: &str) -> Option<&Destination> {
        self.destinations.iter().find(|it| it.name() == name)
    }
}

/// Replaces a file that is not needed after a reboot, and therefore does not sync it.
pub fn write(path: &Path, content: &impl Wire) -> io::Result<()> {
    let temporary = path.with_extension("tmp");
    fs::write(&temporary, content.encode())?;
    fs::rename(temporary, path)
}

/// The content of a file that another process replaces.
#[derive(Debug)]
pub struct Watched<T> {
    path: PathBuf,
    last: Mutex<(Source, Arc<T>)>,
}

#[derive(Debug)]
enum Source {
    Missing,
    /// Its `nlink` drops to 0 when it is replaced.
    File(File),
    /// This process is the writer, and must not wait for a slow or full disk.
    Memory,
}

impl<T: Wire + Default> Watched<T> {
    #[must_use]
    pub fn new(path: PathBuf) -> Self {
        let last = Mutex::new((Source::Missing, Arc::default()));
        Self { path, last }
    }

    /// Returns the current content, or the last known one if the file cannot be read.
    pub fn get(&self) -> Arc<T> {
        let mut last = lock(&self.last);
        let is_outdated = match &last.0 {
            Source::Missing => true,
            Source::File(file) => file.metadata().is_ok_and(|file| file.nlink() == 0),
            Source::Memory => false,
        };
        if is_outdated && let Ok((file, content)) = self.read() {
            *last = (Source::File(file), Arc::new(content));
        }
        last.1.clone()
    }

    /// Uses `content` instead of the file, until [`Self::follow_file`].
    pub(crate) fn set(&self, content: T) {
        *lock(&self.last) = (Source::Memory, Arc::new(content));
    }

    pub(crate) fn follow_file(&self) {
        lock(&self.last).0 = Source::Missing;
    }

    fn read(&self) -> io::Result<(File, T)> {
        let (mut file, mut bytes) = (File::open(&self.path)?, Vec::new());
        file.read_to_end(&mut bytes)?;
        Ok((file, T::decode(&bytes).map_err(io::Error::other)?))
    }
}
