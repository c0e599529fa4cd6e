//! Installs versions of `fleetd` for the nodes of a cluster.

use std::fs::{self, File};
use std::io::Write as _;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::process::Output;

use anyhow::{Result, ensure};
use fleet_cluster_tests::cluster::Cluster;
use fleet_cluster_tests::node::Node;
use fleet_cluster_tests::process::{Process, Role, with_role};
use fleet_cluster_tests::programs::cache_dir;
use fleet_cluster_tests::wait;
use serde_json::Value;
use tempfile::TempDir;
use tokio::process::Command;

/// The processes that the agent replaces in an upgrade, and that the last release has too.
pub(crate) const DAEMONS: [Role; 3] = [Role::Supervisor, Role::Control, Role::Ingress];

/// The version that `./dev test --long upgrades` builds.
pub(crate) const LAST_RELEASE: &str = "0.5.0";

/// Returns the `fleetd` of the last release, or skips the test.
pub(crate) fn released() -> Result<Option<PathBuf>> {
    let fleetd = cache_dir()?.join(format!("released/{LAST_RELEASE}/fleetd"));
    if !fleetd.is_file() {
        fleet_testing::skip(format!(
            "./dev test --long upgrades builds fleet {LAST_RELEASE}"
        ));
        return Ok(None);
    }
    Ok(Some(fleetd))
}

/// The `fleetd` that the nodes start, at a path that stays the same.
pub(crate) struct InstalledDaemon(TempDir);

impl InstalledDaemon {
    pub(crate) fn new(fleetd: &Path) -> Result<Self> {
        let installed = Self(tempfile::tempdir()?);
        installed.replace(fleetd)?;
        Ok(installed)
    }

    pub(crate) fn path(&self) -> PathBuf {
        self.0.path().join("fleetd")
    }

    pub(crate) fn replace(&self, fleetd: &Path) -> Result<()> {
        let copy = self.path().with_extension("new");
        fs::copy(fleetd, &copy)?;
        Ok(fs::rename(copy, self.path())?)
    }

    /// Installs `fleetd` with one more byte, which gives it another hash and so makes it another
    /// build.
    pub(crate) fn replace_with_other_build(&self, fleetd: &Path) -> Result<()> {
        let other = self.0.path().join("other");
        fs::copy(fleetd, &other)?;
        File::options().append(true).open(&other)?.write_all(b"2")?;
        self.replace(&other)
    }

    /// Runs `fleetd upgrade`, as the Debian package does after its installation.
    pub(crate) async fn upgrade(&self) -> Result<Output> {
        Ok(Command::new(self.path()).arg("upgrade").output().await?)
    }

    /// Upgrades every node with `fleet cluster upgrade`, and returns the output.
    pub(crate) async fn upgrade_cluster(&self, cluster: &Cluster) -> Result<Value> {
        // Uses `run` with the default timeout, to check that the command survives an election. The
        // long timeout that `Cli::json` adds would hide a command that gives up too early.
        let output = cluster
            .cli
            .run(&["cluster", "upgrade", "-o", "json"])
            .await?;
        ensure!(output.code == 0, "{output}");
        let result = output.json()?;
        let upgraded = result["upgraded"].as_array().map(Vec::len);
        ensure!(upgraded == Some(cluster.nodes.len()), "{output}");
        for node in &cluster.nodes {
            self.wait_until_running(node, &DAEMONS).await?;
            // A replaced gateway stays for as long as it has connections.
            let gateways = with_role(&node.processes(), Role::Gateway);
            let is_upgraded = gateways
                .iter()
                .any(|it| self.is_run_by(it).unwrap_or(false));
            ensure!(
                is_upgraded,
                "no gateway runs the installed build: {gateways:?}"
            );
        }
        Ok(result)
    }

    pub(crate) fn is_run_by(&self, process: &Process) -> Result<bool> {
        let running = fs::metadata(format!("/proc/{}/exe", process.pid))?;
        Ok(running.ino() == fs::metadata(self.path())?.ino())
    }

    /// Waits until each role has one process, which runs this file.
    pub(crate) async fn wait_until_running(&self, node: &Node, roles: &[Role]) -> Result<()> {
        // Without root, the kernel may not allow a new supervisor to take over the sockets.
        let root = rustix::process::geteuid().is_root();
        wait::until("the installed build to run", async || {
            for role in roles
                .iter()
                .filter(|role| root || **role != Role::Supervisor)
            {
                ensure!(
                    self.is_run_by(&node.process(*role)?)?,
                    "{role:?} runs another build; {}",
                    node.last_log_lines()
                );
            }
            Ok(())
        })
        .await
    }
}
