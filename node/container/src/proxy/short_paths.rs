//! Keeps a [`ShortPath`] to each neighbor of a container. Whatever has none goes through the gateway.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::PathBuf;

use super::handoff::network_of;
use super::link_file::{GatewayLinks, Neighbor};
use crate::network::listeners::Listeners;
use crate::network::short_path::{self, Server, ShortPath};
use crate::network::{links, namespace};

pub(super) struct ShortPaths {
    pid: u32,
    /// By the socket of the server's keeper.
    open: BTreeMap<PathBuf, Open>,
    /// The neighbors for which the creation has failed. It is not repeated.
    failed: BTreeSet<PathBuf>,
    /// What the container has.
    rules: String,
}

struct Open {
    path: ShortPath,
    neighbor: Neighbor,
    /// Those of new connections. Without any, the path stays until its last connection ends.
    ports: BTreeSet<u16>,
}

impl ShortPaths {
    /// Returns `None` if the kernel could not end a connection that is no longer allowed.
    pub(super) fn new(pid: u32) -> Option<Self> {
        Listeners::open().ok()?.can_reset().then(|| Self {
            pid,
            open: BTreeMap::new(),
            failed: BTreeSet::new(),
            rules: short_path::rules([].into_iter(), ""),
        })
    }

    /// `hosts` has the container's host names in the order of their addresses.
    pub(super) async fn update(
        &mut self,
        file: Option<&GatewayLinks>,
        hosts: &[String],
    ) -> io::Result<()> {
        let (neighbors, names) = file
            .map(|it| (&it.neighbors[..], &it.hosts[..]))
            .unwrap_or_default();
        let mut revoked = BTreeSet::new();
        for (keeper, open) in &mut self.open {
            let Neighbor {
                destination,
                fails_over,
                ..
            } = &open.neighbor;
            let is_same = |it: &&Neighbor| it.keeper == *keeper && it.destination == *destination;
            if let Some(neighbor) = neighbors.iter().find(is_same) {
                (open.neighbor, open.ports) = (neighbor.clone(), open.path.server.ports());
                continue;
            }
            open.ports.clear();
            let is_switching = file.is_some_and(|it| it.switching.contains(destination));
            if *fails_over && !is_switching || names.iter().all(|(_, it)| it != destination) {
                revoked.insert(keeper.clone());
            }
        }
        // First, so that no connection begins on a path while it is removed.
        let mut result = self.apply(names, hosts);
        let has_ended = |keeper: &PathBuf, it: &mut Open| {
            revoked.contains(keeper) || it.ports.is_empty() && !it.path.is_used()
        };
        for (_, open) in self.open.extract_if(.., has_ended) {
            result = result.and(open.path.remove());
        }
        self.failed
            .retain(|keeper| neighbors.iter().any(|it| it.keeper == *keeper));
        for neighbor in neighbors {
            let keeper = &neighbor.keeper;
            if !self.open.contains_key(keeper)
                && !self.failed.contains(keeper)
                && let Err(error) = self.add(neighbor).await
            {
                self.failed.insert(keeper.clone());
                result = Err(error);
            }
        }
        result.and(self.apply(names, hosts))
    }

    /// Does nothing until the neighbor listens.
    async fn add(&mut self, neighbor: &Neighbor) -> io::Result<()> {
        let Some(namespace) = network_of(&neighbor.keeper).await else {
            return Ok(());
        };
        let server = Server::open(namespace)?;
        let ports = server.ports();
        if !ports.is_empty() {
            let (path, neighbor) = (ShortPath::create(self.pid, server)?, neighbor.clone());
            self.open.insert(
                neighbor.keeper.clone(),
                Open {
                    path,
                    neighbor,
                    ports,
                },
            );
        }
        Ok(())
    }

    fn apply(&mut self, names: &[(String, String)], hosts: &[String]) -> io::Result<()> {
        let mut redirections = String::new();
        for open in self.open.values().filter(|it| !it.ports.is_empty()) {
            let own = names
                .iter()
                .filter(|(_, it)| *it == open.neighbor.destination);
            let indexes = own.filter_map(|(name, _)| hosts.iter().position(|it| it == name));
            redirections.extend(indexes.map(|it| open.path.redirection(it, &open.ports)));
        }
        let rules = short_path::rules(self.open.values().map(|it| &it.path), &redirections);
        if rules != self.rules {
            namespace::run_in(self.pid, || links::apply(&rules))?.map_err(io::Error::other)?;
            self.rules = rules;
        }
        Ok(())
    }
}
