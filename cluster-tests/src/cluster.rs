//! A cluster of real daemons on one machine, and a command line (a [`Cli`], which runs `fleet`
//! commands) that is connected to it.

mod conditions;
mod logs;

use std::collections::BTreeSet;
use std::fs::Permissions;
use std::net::SocketAddr;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, ensure};
use tempfile::TempDir;

use crate::api::{Api, Credentials};
use crate::binaries::{Binaries, binaries};
use crate::cli::{Cli, Output};
use crate::clocks;
use crate::netns::{Lan, LanHost};
use crate::node::Node;
use crate::process::{self, Process, Role};
use crate::wait;

/// The domain of every test cluster; hosts are `<service>.<env>.<app>.localhost`.
pub const DOMAIN: &str = "localhost";

/// The nodes of a test, and a command line that has all their addresses.
///
/// Call [`Cluster::end`] at the end of a test: it checks that no process outlives the cluster. If a
/// test fails earlier, dropping the cluster kills its processes and ignores errors.
#[derive(Debug)]
pub struct Cluster {
    pub nodes: Vec<Node>,
    pub cli: Cli,
    pub credentials: Credentials,
    /// The last number used in a name such as `node3`. Names are not reused.
    started_nodes: usize,
    binaries: Binaries,
    lan: Option<Lan>,
    /// The contents of every node's `fleetd.toml`.
    settings: Option<String>,
    /// `None` after [`Cluster::keep`] or [`Cluster::end`].
    root: Option<TempDir>,
    path: PathBuf,
}

impl Cluster {
    /// Starts `count` nodes, the first with `fleet node init` and the others with `fleet node
    /// join`, and waits until the cluster is [ready](Cluster::wait_until_ready).
    pub async fn start(count: usize) -> Result<Cluster> {
        Cluster::start_nodes(Self::empty(None)?, count).await
    }

    /// Like [`Cluster::start`], with `settings` as the contents of `fleetd.toml`.
    pub async fn start_configured(count: usize, settings: &str) -> Result<Cluster> {
        let mut cluster = Self::empty(None)?;
        cluster.settings = Some(settings.to_owned());
        Cluster::start_nodes(cluster, count).await
    }

    /// Like [`Cluster::start`], with a network namespace per node, so that a test can cut the
    /// network between nodes.
    pub async fn start_in_namespaces(count: usize) -> Result<Cluster> {
        Self::start_in(Lan::create(count)?, count, &binaries()?.fleetd).await
    }

    /// Starts `fleetd` on the first `count` hosts of a network.
    pub async fn start_in(lan: Lan, count: usize, fleetd: &Path) -> Result<Cluster> {
        let mut cluster = Self::empty(Some(lan))?;
        cluster.binaries.fleetd = fleetd.to_owned();
        Cluster::start_nodes(cluster, count).await
    }

    /// Like [`Cluster::start`], with wall clocks that [`clocks::set`] can change.
    pub async fn start_with_clocks(count: usize) -> Result<Cluster> {
        let mut cluster = Self::empty(None)?;
        cluster.binaries.fleetd = clocks::patch(&cluster.binaries.fleetd, &cluster.path)?;
        Cluster::start_nodes(cluster, count).await
    }

    /// Like [`Cluster::start`], with the given `fleetd` instead of the one under test.
    pub async fn start_with_daemon(count: usize, fleetd: &Path) -> Result<Cluster> {
        let mut cluster = Self::empty(None)?;
        cluster.binaries.fleetd = fleetd.to_owned();
        Cluster::start_nodes(cluster, count).await
    }

    /// Starts one node whose data directory is below `parent`.
    pub async fn start_below(parent: &Path) -> Result<Cluster> {
        Cluster::start_nodes(Self::empty_below(parent, None)?, 1).await
    }

    /// Like [`Cluster::start`], but first calls `prepare` with the data directory of each node.
    pub async fn start_prepared(
        count: usize,
        mut prepare: impl FnMut(&Path) -> Result<()>,
    ) -> Result<Cluster> {
        let cluster = Self::empty(None)?;
        for number in 1..=count {
            prepare(&cluster.path.join(format!("node{number}")))?;
        }
        Cluster::start_nodes(cluster, count).await
    }

    async fn start_nodes(mut cluster: Cluster, count: usize) -> Result<Cluster> {
        cluster
            .create_first_node(&["node", "init", "--domain", DOMAIN])
            .await?;
        for _ in 1..count {
            cluster.join_one().await?;
        }
        cluster.wait_until_ready().await?;
        Ok(cluster)
    }

    /// Restores a backup on one new node. Also returns the output of the command.
    pub async fn restore(backup: &Path, flags: &[&str]) -> Result<(Cluster, Output)> {
        Self::restore_with_daemon(backup, flags, &binaries()?.fleetd).await
    }

    /// Like [`Cluster::restore`], with the given `fleetd` instead of the one under test.
    pub async fn restore_with_daemon(
        backup: &Path,
        flags: &[&str],
        fleetd: &Path,
    ) -> Result<(Cluster, Output)> {
        let mut cluster = Self::empty(None)?;
        cluster.binaries.fleetd = fleetd.to_owned();
        let file = backup.to_string_lossy();
        let command = [&["cluster", "restore", &file, "-o", "json"], flags].concat();
        let output = cluster.create_first_node(&command).await?;
        Ok((cluster, output))
    }

    /// Starts one node that belongs to no cluster. `cli` uses its socket.
    pub async fn start_unjoined() -> Result<Cluster> {
        let mut cluster = Self::empty(None)?;
        let node = cluster.start_unjoined_node().await?;
        cluster.cli = cluster.cli_on(&node);
        cluster.nodes.push(node);
        Ok(cluster)
    }

    fn empty(lan: Option<Lan>) -> Result<Cluster> {
        Self::empty_below(&std::env::temp_dir(), lan)
    }

    fn empty_below(parent: &Path, lan: Option<Lan>) -> Result<Cluster> {
        let binaries = binaries()?;
        // Frontends run as other users and must be able to read their code below this directory.
        let root = tempfile::Builder::new()
            .prefix("fleet-")
            .permissions(Permissions::from_mode(0o755))
            .tempdir_in(parent)?;
        let path = root.path().to_path_buf();
        let home = path.join("home");
        std::fs::create_dir_all(&home)?;
        Ok(Cluster {
            nodes: Vec::new(),
            started_nodes: 0,
            cli: Cli::new(&binaries.fleet, &home),
            credentials: Credentials::default(),
            binaries,
            lan,
            settings: None,
            root: Some(root),
            path,
        })
    }

    /// Starts a node with an unused name. It belongs to no cluster yet.
    async fn start_unjoined_node(&mut self) -> Result<Node> {
        self.started_nodes += 1;
        let name = format!("node{}", self.started_nodes);
        self.start_unjoined_named(&name).await
    }

    async fn create_first_node(&mut self, command: &[&str]) -> Result<Output> {
        let node = self.start_unjoined_node().await?;
        self.nodes.push(node);
        let node = &self.nodes[0];
        let output = self
            .cli_on(node)
            .ok(&[command, &["-o", "json"]].concat())
            .await?;
        let json: serde_json::Value = serde_json::from_str(&output.stdout)?;
        let field_of = |field: &str| json[field].as_str().unwrap_or_default().to_owned();
        self.credentials = Credentials {
            ca_fingerprint: field_of("ca_fingerprint"),
            operator_token: field_of("operator_token"),
        };
        self.update_cli_addresses();
        Ok(output)
    }

    /// Adds one more node.
    pub async fn join_one(&mut self) -> Result<()> {
        let node = self.start_unjoined_node().await?;
        let address = self.nodes[0].api().to_string();
        let token = self.token(&[]).await?;
        // Retries, because the agent tries only once, with a short timeout. Repeating the command
        // resumes the same join.
        let join = ["node", "join", &address, "--token", &token];
        self.cli_on(&node).retry(&join).await?;
        self.nodes.push(node);
        self.update_cli_addresses();
        Ok(())
    }

    /// Adds a node from [`Cluster::start_unjoined_named`] with one role, using a token with
    /// `token_options`. Does not add its address to the command line.
    pub async fn join_with_role(
        &mut self,
        node: Node,
        role: &str,
        token_options: &[&str],
    ) -> Result<()> {
        let (cli, address) = (self.cli_on(&node), self.nodes[0].api().to_string());
        self.nodes.push(node);
        let token = self.token(token_options).await?;
        let join = ["node", "join", &address, "--token", &token, "--role", role];
        cli.retry(&join).await.map(drop)
    }

    /// Starts a daemon that belongs to no cluster. The caller must end it or add it to `nodes`.
    pub async fn start_unjoined_named(&self, name: &str) -> Result<Node> {
        let mut node = Node::prepare(
            &self.path,
            name,
            self.lan_host(self.nodes.len())?,
            &self.binaries,
        )?;
        if let Some(settings) = &self.settings {
            node.configure(settings)?;
        }
        node.start().await?;
        Ok(node)
    }

    /// Prepares a stopped node with a copy of another node's data directory. The caller must end
    /// it.
    pub fn copy(&self, index: usize) -> Result<Node> {
        let original = &self.nodes[index];
        let name = format!("{}-copy", original.name);
        let copy = Node::prepare(
            &self.path,
            &name,
            self.lan_host(self.nodes.len())?,
            &self.binaries,
        )?;
        // Retries, because `cp` fails if the running node replaces a file meanwhile.
        let copied = wait::blocking(wait::DEFAULT_DEADLINE, || {
            drop(std::fs::remove_dir_all(&copy.dir));
            let mut cp = std::process::Command::new("cp");
            cp.args(["--archive", "--no-target-directory"]);
            let status = cp.args([&original.dir, &copy.dir]).status();
            status.is_ok_and(|status| status.success())
        });
        ensure!(copied, "{} cannot be copied", original.dir.display());
        // Removes `run`, which records the node's processes. The copy runs on the same machine and
        // would otherwise treat the processes of the original as its own.
        std::fs::remove_dir_all(copy.dir.join("run"))?;
        Ok(copy)
    }

    /// Creates a join token.
    pub async fn token(&self, options: &[&str]) -> Result<String> {
        let command = [&["node", "token", "create"], options].concat();
        Ok(self.cli.ok(&command).await?.stdout.trim().to_owned())
    }

    /// For a node that has left the cluster: removes it from `nodes`, stops it, and checks that
    /// none of its processes remains.
    pub async fn retire(&mut self, index: usize) -> Result<()> {
        let mut node = self.nodes.remove(index);
        node.stop().await?;
        let remaining = node.processes();
        ensure!(
            remaining.is_empty(),
            "left behind by {}: {remaining:?}",
            node.name
        );
        self.update_cli_addresses();
        node.end()
    }

    /// Simulates the permanent loss of a node: kills its processes and removes its address from the
    /// command line.
    pub fn kill_permanently(&mut self, index: usize) -> Result<()> {
        self.nodes[index].end()?;
        self.nodes.remove(index);
        self.update_cli_addresses();
        Ok(())
    }

    fn lan_host(&self, index: usize) -> Result<Option<LanHost>> {
        let lan = self.lan.as_ref();
        lan.map(|lan| lan.lan_host(index).cloned()).transpose()
    }

    /// Returns the network of a cluster from [`Cluster::start_in_namespaces`].
    pub fn lan(&self) -> Result<&Lan> {
        self.lan.as_ref().context("this cluster is on loopback")
    }

    /// Returns a command line that uses the local socket of `node`, as if it ran on that machine.
    pub fn cli_on(&self, node: &Node) -> Cli {
        self.cli
            .with_env("FLEET_SOCKET", &node.socket().to_string_lossy())
    }

    /// Gives the command line the current addresses of the nodes.
    pub fn update_cli_addresses(&mut self) {
        let addresses: Vec<String> = self.nodes.iter().map(|n| n.api().to_string()).collect();
        self.cli = self
            .cli
            .with_env("FLEET_ADDRESSES", &addresses.join(","))
            .with_env("FLEET_CA_FINGERPRINT", &self.credentials.ca_fingerprint)
            .with_env("FLEET_TOKEN", &self.credentials.operator_token);
    }

    /// Returns a command line that has the addresses of only these nodes.
    pub fn cli_to(&self, nodes: &[usize]) -> Cli {
        let addresses: Vec<String> = nodes
            .iter()
            .map(|index| self.nodes[*index].api().to_string())
            .collect();
        self.cli.with_env("FLEET_ADDRESSES", &addresses.join(","))
    }

    /// Returns a client of one node.
    pub fn api(&self, index: usize) -> Result<Api> {
        Api::new(self.nodes[index].api(), &self.credentials)
    }

    /// Returns a client of each node.
    pub fn apis(&self) -> Result<Vec<Api>> {
        (0..self.nodes.len()).map(|index| self.api(index)).collect()
    }

    /// Returns the index of the node with this name.
    pub fn index_of(&self, name: &str) -> Result<usize> {
        let index = self.nodes.iter().position(|node| node.name == name);
        index.with_context(|| format!("the cluster has no node {name}"))
    }

    /// Returns the processes with these roles on all nodes.
    pub fn processes(&self, roles: &[Role]) -> BTreeSet<Process> {
        let mut matching = BTreeSet::new();
        for node in &self.nodes {
            let all = node.processes();
            matching.extend(
                roles
                    .iter()
                    .flat_map(|role| process::with_role(&all, *role)),
            );
        }
        matching
    }

    /// Returns the processes of the frontends on all nodes.
    pub fn frontends(&self) -> BTreeSet<Process> {
        self.processes(&[Role::Frontend])
    }

    /// Returns the HTTP address of every ingress.
    pub fn ingresses(&self) -> Vec<SocketAddr> {
        self.nodes.iter().map(Node::http).collect()
    }

    /// Returns the data directories of the nodes.
    pub fn dirs(&self) -> Vec<PathBuf> {
        self.nodes.iter().map(|node| node.dir.clone()).collect()
    }

    /// Returns a directory for the test's own files.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Returns the last log lines of every agent.
    pub fn logs(&self) -> String {
        self.nodes
            .iter()
            .map(Node::last_log_lines)
            .collect::<Vec<_>>()
            .join("\n")
    }

    /// Leaves the processes running and the directory in place, for `./dev demo --keep`.
    pub fn keep(mut self) {
        if let Some(root) = self.root.take() {
            drop(root.keep());
        }
    }

    /// Kills every process and checks that none remains.
    pub fn end(mut self) -> Result<()> {
        self.end_nodes()?;
        self.ensure_no_panic()?;
        if let Some(root) = self.root.take() {
            root.close()
                .context("removing the directory of the cluster")?;
        }
        Ok(())
    }

    fn end_nodes(&mut self) -> Result<()> {
        const MOUNTS: [&str; 2] = ["worker/mounts", "volumes"];
        let outcomes: Vec<Result<()>> = self.nodes.iter_mut().map(Node::end).collect();
        // A killed node leaves its volumes with a size mounted, and the tmpfs of its processes.
        for line in std::fs::read_to_string("/proc/self/mounts")?.lines().rev() {
            let point = Path::new(line.split(' ').nth(1).unwrap_or_default());
            // The directory can be that of a node that was removed from `nodes`.
            let in_node = point
                .strip_prefix(&self.path)
                .into_iter()
                .flat_map(|it| it.iter().skip(1));
            let in_node = PathBuf::from_iter(in_node);
            let is_own = |node: &Node| MOUNTS.iter().any(|it| point.starts_with(node.dir.join(it)));
            if self.nodes.iter().any(is_own) || MOUNTS.iter().any(|it| in_node.starts_with(it)) {
                rustix::mount::unmount(point, rustix::mount::UnmountFlags::DETACH)?;
            }
        }
        outcomes.into_iter().collect()
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        if self.root.is_some() {
            // Ignores errors: the test has already failed, and its error is the relevant one.
            drop(self.end_nodes());
            self.keep_logs();
        }
    }
}
