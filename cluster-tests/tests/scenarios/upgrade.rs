//! Installing another `fleetd` and restarting the agent (a node's main process) replaces the
//! control process, the ingress and their parent, the supervisor. Frontends keep running.
//! `FLEET_RELEASED_BIN_DIR` holds the binaries of fleet's last release; `./dev test` builds them.
//!
//! The format level is the version of the replicated data that a cluster uses. The last release
//! supports only level 1. The first command that needs level 2 raises it, which rules out a
//! downgrade.

use std::fs::{self, File};
use std::io::Write as _;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::time::Instant;

use anyhow::{Result, ensure};
use fleet_cluster_tests::app::{self, Shop};
use fleet_cluster_tests::binaries::binaries;
use fleet_cluster_tests::cli::Cli;
use fleet_cluster_tests::cluster::Cluster;
use fleet_cluster_tests::faults::print_recovery;
use fleet_cluster_tests::node::Node;
use fleet_cluster_tests::process::Role;
use fleet_cluster_tests::writes::Writes;
use fleet_cluster_tests::{faults, process_tracker, wait};
use rustix::process::Signal;
use tempfile::TempDir;

const DAEMONS: [Role; 3] = [Role::Supervisor, Role::Control, Role::Ingress];

/// A command that needs format level 2. It only stores the address, so no registry has to run
/// there.
const ADD_REGISTRY: [&str; 4] = ["registries", "add", "localhost:5000", "--insecure"];

#[tokio::test(flavor = "multi_thread")]
async fn cluster_upgrade_restarts_one_node_after_the_other_under_load() -> Result<()> {
    let installed = InstalledDaemon::new(&binaries()?.fleetd)?;
    let cluster = Cluster::start_with_daemon(3, &installed.path()).await?;
    Shop::deploy(&cluster, "one").await?;
    let frontends = cluster.frontends();
    let load = app::traffic(cluster.ingresses(), 100).start();

    installed.replace(Path::new("/bin/false"))?;
    let output = cluster.cli.run(&["cluster", "upgrade"]).await?;
    let is_refused = output.code == 1 && output.stderr.contains("fleetd cannot run");
    ensure!(is_refused, "{output:?}");

    // Appending a byte gives the binary another hash, so it counts as another build.
    let next = installed.0.path().join("next");
    fs::copy(&binaries()?.fleetd, &next)?;
    File::options().append(true).open(&next)?.write_all(b"2")?;
    installed.replace(&next)?;
    let leader = &cluster.nodes[cluster.leader().await?];
    // Uses `run` with the default timeout, to check that the command survives an election. The long
    // timeout that `Cli::json` adds would hide a command that gives up too early.
    let output = cluster
        .cli
        .run(&["cluster", "upgrade", "-o", "json"])
        .await?;
    ensure!(output.code == 0, "{output}");
    let result = output.json()?;
    ensure!(result["upgraded"][2]["name"] == *leader.name, "{result}");
    for node in &cluster.nodes {
        installed.wait_until_running(node, &DAEMONS).await?;
    }

    // The Debian package runs `fleetd upgrade` after its installation.
    installed.replace(&binaries()?.fleetd)?;
    let mut upgrade = tokio::process::Command::new(installed.path());
    let output = upgrade.arg("upgrade").output().await?;
    let upgraded = String::from_utf8_lossy(&output.stdout)
        .matches("OK")
        .count();
    ensure!(upgraded == 3, "{output:?}");
    for node in &cluster.nodes {
        installed.wait_until_running(node, &DAEMONS).await?;
    }

    process_tracker::ensure_unchanged(&frontends, &cluster.frontends())?;
    load.stop_without_failures().await?;
    cluster.end()
}

#[tokio::test(flavor = "multi_thread")]
async fn three_nodes_are_upgraded_and_downgraded_under_load() -> Result<()> {
    let Some(released) = released() else {
        return Ok(());
    };
    let installed = InstalledDaemon::new(&released)?;
    let mut cluster = Cluster::start_with_daemon(3, &installed.path()).await?;
    let mut shop = Shop::deploy(&cluster, "one").await?;
    let frontends = cluster.frontends();
    let load = app::traffic(cluster.ingresses(), 200).start();
    let mut writes = Writes::default();

    installed.replace(&binaries()?.fleetd)?;
    // The supervisor of the newer version stays after a downgrade.
    for (direction, replaced) in [("upgrade", &DAEMONS[..]), ("downgrade", &DAEMONS[1..])] {
        for index in 0..3 {
            load.wait_for_requests(100).await?;
            let (cli, began) = (cluster.cli.clone(), Instant::now());
            let restart = async {
                restart_agent(&mut cluster.nodes[index]).await?;
                installed
                    .wait_until_running(&cluster.nodes[index], replaced)
                    .await?;
                cluster.wait_until_ready().await
            };
            tokio::select! {
                ready = restart => drop(ready?),
                failed = writes.write_during(&cli, &load) => failed?,
            }
            print_recovery(&format!("{direction} of one node"), began);

            // The restarted node proposes a new build of the app to Raft, and both versions of
            // `fleetd` must apply it.
            let cli = cluster.cli_to(&[index]).in_dir(&shop.repository.dir);
            let commit = shop.commit_version(&format!("{direction}-{index}"))?;
            app::create_release(&cli, &commit).await?;
            if direction == "upgrade" && index == 0 {
                expect_refusal(&cli, &ADD_REGISTRY, "supports only level 1").await?;
                expect_refusal(
                    &cli,
                    &["cluster", "upgrade", "--finish"],
                    "supports only level 1",
                )
                .await?;
            }
            cluster.wait_for_equal_states(3).await?;
        }
        if direction == "upgrade" {
            earlier_output_is_kept(&cluster.cli, frontends.len()).await?;
            installed.replace(&released)?;
        }
    }

    process_tracker::ensure_unchanged(&frontends, &cluster.frontends())?;
    app::go_live(&cluster.cli, &mut shop, "two").await?;
    load.stop_without_failures().await?;
    writes.check(&cluster.cli).await?;
    cluster.end()
}

#[tokio::test(flavor = "multi_thread")]
async fn the_released_version_is_refused_once_format_level_2_is_in_use() -> Result<()> {
    let Some(released) = released() else {
        return Ok(());
    };
    let installed = InstalledDaemon::new(&released)?;
    let mut cluster = two_upgraded_nodes(&installed).await?;
    let cli = cluster.cli.clone();
    let is_level_raised =
        async || anyhow::Ok(cli.ok(&["events"]).await?.stdout.contains("level raised"));
    expect_refusal(
        &cli,
        &["registries", "remove", "localhost:5000"],
        "localhost:5000",
    )
    .await?;
    ensure!(
        !is_level_raised().await?,
        "a rejected command raised the level"
    );
    cli.retry(&ADD_REGISTRY).await?;
    ensure!(is_level_raised().await?, "the level was not raised");
    ensure!(
        cli.ok(&["cluster", "upgrade", "--finish"])
            .await?
            .stdout
            .contains("format level 2")
    );
    let dir = cluster.nodes[1].dir.clone();
    wait::until_true("a snapshot", async || {
        let mut files = fs::read_dir(dir.join("snapshots"))
            .into_iter()
            .flatten()
            .flatten();
        files.any(|file| file.path().extension() == Some("snap".as_ref()))
    })
    .await?;

    installed.replace(&released)?;
    let (address, token) = (
        cluster.nodes[0].api().to_string(),
        cluster.token(&[]).await?,
    );
    let mut late_node = cluster.start_unjoined_named("late").await?;
    let join = ["node", "join", &address, "--token", &token];
    let refused = expect_refusal(&cluster.cli_on(&late_node), &join, "format level 2").await;
    late_node.stop().await.and(refused)?;

    restart_agent(&mut cluster.nodes[1]).await?;
    wait::until("control to refuse its data", async || {
        let log = fs::read_to_string(dir.join("logs/control/current"))?;
        ensure!(log.contains("a state has version 2"), "{log}");
        Ok(())
    })
    .await?;
    installed.replace(&binaries()?.fleetd)?;
    restart_agent(&mut cluster.nodes[1]).await?;
    cluster.wait_for_equal_states(2).await?;
    cluster.end()
}

#[tokio::test(flavor = "multi_thread")]
async fn another_build_with_the_same_version_is_an_upgrade() -> Result<()> {
    let fleetd = binaries()?.fleetd;
    let installed = InstalledDaemon::new(&fleetd)?;
    let mut cluster = Cluster::start_with_daemon(1, &installed.path()).await?;
    Shop::deploy(&cluster, "one").await?;
    let frontends = cluster.frontends();
    let load = app::traffic(cluster.ingresses(), 200).start();
    load.wait_for_requests(100).await?;
    installed.replace(&fleetd)?;
    File::options()
        .append(true)
        .open(installed.path())?
        .write_all(b"another build")?;

    // The supervisor keeps a record on disk for each of its processes. A new supervisor would kill
    // a process whose record is missing, so in that case the old supervisor must stay.
    let node = &mut cluster.nodes[0];
    let supervisor = node.process(Role::Supervisor)?;
    fs::remove_file(node.dir.join("run/processes/control"))?;
    restart_agent(node).await?;
    installed.wait_until_running(node, &DAEMONS[1..]).await?;
    ensure!(supervisor.is_alive(), "the supervisor was replaced");

    // The restart replaced the control process, so it has a record again.
    restart_agent(node).await?;
    installed.wait_until_running(node, &DAEMONS).await?;
    cluster.wait_until_ready().await?;
    load.wait_for_requests(100).await?;
    process_tracker::ensure_unchanged(&frontends, &cluster.frontends())?;
    load.stop_without_failures().await?;
    cluster.end()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_changed_address_is_recorded_in_a_cluster_at_format_level_1() -> Result<()> {
    let Some(released) = released() else {
        return Ok(());
    };
    let installed = InstalledDaemon::new(&released)?;
    let mut cluster = two_upgraded_nodes(&installed).await?;
    cluster.nodes[1].move_api(2);
    restart_agent(&mut cluster.nodes[1]).await?;
    let address = cluster.nodes[1].api().to_string();
    wait::until("the new address", async || {
        let status = cluster.api(0)?.status().await?;
        let recorded = status.members.iter().any(|node| node.address == address);
        // Recording the address needs level 2, so it raises the level.
        ensure!(recorded && status.format_level == 2, "{status:?}");
        Ok(())
    })
    .await?;
    cluster.end()
}

/// Checks that the logs from before the upgrade are kept. Each frontend printed one line when the
/// released version started it.
async fn earlier_output_is_kept(cli: &Cli, frontends: usize) -> Result<()> {
    // Skipped without root, because the old supervisor may then not have been replaced.
    if !rustix::process::geteuid().is_root() {
        return Ok(());
    }
    wait::until("the imported logs", async || {
        let output = cli.ok(&["logs", "-a", app::APP, "--since", "1h"]).await?;
        // Allows more lines, because a frontend that was replaced may have printed one too.
        ensure!(
            output.stdout.matches("listens on").count() >= frontends,
            "{output}"
        );
        Ok(())
    })
    .await
}

async fn two_upgraded_nodes(installed: &InstalledDaemon) -> Result<Cluster> {
    let mut cluster = Cluster::start_with_daemon(2, &installed.path()).await?;
    installed.replace(&binaries()?.fleetd)?;
    for node in &mut cluster.nodes {
        restart_agent(node).await?;
        installed.wait_until_running(node, &DAEMONS).await?;
    }
    cluster.wait_until_ready().await?;
    Ok(cluster)
}

/// Returns the `fleetd` of the last release.
#[allow(clippy::print_stderr, reason = "a skipped test reports why")]
fn released() -> Option<PathBuf> {
    let dir = std::env::var_os("FLEET_RELEASED_BIN_DIR");
    if dir.is_none() {
        eprintln!("SKIPPED: FLEET_RELEASED_BIN_DIR is not set");
    }
    Some(Path::new(&dir?).join("fleetd"))
}

/// The `fleetd` that the nodes start, at a path that stays the same.
struct InstalledDaemon(TempDir);

impl InstalledDaemon {
    fn new(fleetd: &Path) -> Result<Self> {
        let installed = Self(tempfile::tempdir()?);
        installed.replace(fleetd)?;
        Ok(installed)
    }

    fn path(&self) -> PathBuf {
        self.0.path().join("fleetd")
    }

    fn replace(&self, fleetd: &Path) -> Result<()> {
        let copy = self.path().with_extension("new");
        fs::copy(fleetd, &copy)?;
        Ok(fs::rename(copy, self.path())?)
    }

    /// Waits until each role has one process, which runs this file.
    async fn wait_until_running(&self, node: &Node, roles: &[Role]) -> Result<()> {
        let inode = fs::metadata(self.path())?.ino();
        // Without root, the kernel may not allow a new supervisor to take over the sockets.
        let root = rustix::process::geteuid().is_root();
        wait::until("the installed build to run", async || {
            for role in roles
                .iter()
                .filter(|role| root || **role != Role::Supervisor)
            {
                let running = fs::metadata(format!("/proc/{}/exe", node.process(*role)?.pid))?;
                ensure!(
                    running.ino() == inode,
                    "{role:?} runs another build; {}",
                    node.last_log_lines()
                );
            }
            Ok(())
        })
        .await
    }
}

/// Restarts the agent as `systemctl restart fleetd` does.
async fn restart_agent(node: &mut Node) -> Result<()> {
    let agent = wait::until("one agent", async || node.process(Role::Agent)).await?;
    agent.signal(Signal::TERM)?;
    faults::wait_for_exit(&agent).await?;
    node.start().await
}

/// Repeats a command until it fails for `reason`. On a busy machine, an attempt can time out
/// instead.
async fn expect_refusal(cli: &Cli, command: &[&str], reason: &str) -> Result<()> {
    wait::until(reason, async || {
        let output = cli.run(command).await?;
        ensure!(
            output.code != 0 && output.stderr.contains(reason),
            "{output:?}"
        );
        Ok(())
    })
    .await
}
