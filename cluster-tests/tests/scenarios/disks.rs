//! Old builds are deleted, and no request or write is lost while a disk fills and is freed again.
//!
//! Each node keeps emergency space in a ballast file, which its agent deletes when the disk is
//! full.

use std::fs::{self, File};
use std::io::{self, Read as _, Write as _};
use std::process::Command;
use std::time::{Duration, Instant, SystemTime};

use anyhow::{Context as _, Result, ensure};
use fleet_cluster_tests::app::{self, APP, Shop};
use fleet_cluster_tests::cli::{Cli, REFUSED};
use fleet_cluster_tests::cluster::Cluster;
use fleet_cluster_tests::faults::print_recovery;
use fleet_cluster_tests::node::Node;
use fleet_cluster_tests::process::Role;
use fleet_cluster_tests::programs::run;
use fleet_cluster_tests::repository::Repository;
use fleet_cluster_tests::writes::Writes;
use fleet_cluster_tests::{faults, netns, wait};

const DISK_BYTES: u64 = 200 << 20;
const DISK_FULL_MESSAGE: &str = "disk is full";

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long"]
async fn only_the_newest_20_builds_and_their_blobs_are_kept() -> Result<()> {
    let cluster = Cluster::start(1).await?;
    let mut shop = Shop::create(cluster.path())?;
    let cli = cluster.cli.in_dir(&shop.repository.dir);
    cli.ok(&["apps", "create", APP]).await?;
    for version in 0..23 {
        shop.commit_version(&version.to_string())?;
        cli.ok(&["build"]).await?;
    }
    let objects = cluster.nodes[0].dir.join("blobs/objects");
    // Makes the builds' files (blobs) old enough to be removed together with their deleted builds,
    // but too new for the periodic garbage collection.
    let earlier = SystemTime::now() - Duration::from_secs(600);
    for object in fs::read_dir(&objects)? {
        File::open(object?.path())?.set_modified(earlier)?;
    }
    wait::until("20 builds and their objects", async || {
        let stored = fs::read_dir(&objects)?.count();
        ensure!(stored == 20, "{stored} objects");
        let builds = cli.json(&["builds", "--limit", "100"]).await?;
        ensure!(builds.as_array().map(Vec::len) == Some(20), "{builds}");
        Ok(())
    })
    .await?;
    cluster.end()
}

#[test]
#[ignore = "long"]
fn three_nodes_serve_while_disks_fill_and_are_freed() -> Result<()> {
    on_small_disks(3, async |cluster| {
        let mut shop = Shop::deploy(cluster, "one").await?;
        cluster.cli.ok(&["apps", "create", "writes"]).await?;
        let load = app::traffic(cluster.ingresses(), 200).start();
        let mut writes = Writes::variables_of("writes");
        tokio::select! {
            result = writes.write_during(&cluster.cli, &load) => result?,
            result = fill_and_free(cluster, &mut shop) => result?,
        }
        load.stop_without_failures().await?;
        writes.check(&cluster.cli).await?;
        cluster.wait_for_equal_states(3).await.map(drop)
    })
}

async fn fill_and_free(cluster: &Cluster, shop: &mut Shop) -> Result<()> {
    let leader = cluster.leader().await?;
    let others = [(leader + 1) % 3, (leader + 2) % 3];
    let node = &cluster.nodes[leader];
    let survivors = [node.process(Role::Supervisor)?, node.process(Role::Agent)?];
    let mut fillers = vec![fill_until_ballast_is_released(node).await?, fill(node)?];
    // Also fills the log file of the supervisor, whose last page still has free space.
    append_until_full(
        &File::options()
            .append(true)
            .open(node.dir.join("logs/holder.log"))?,
    )?;
    let cli = cluster.cli_to(&others);
    wait_until_full_disk_is_shown(&cli, &["cluster", "status"]).await?;
    faults::kill(node, Role::Control).await?;
    app::go_live(&cli, shop, "two").await?;

    for other in others {
        let node = &cluster.nodes[other];
        fillers.extend([fill_until_ballast_is_released(node).await?, fill(node)?]);
        faults::kill(node, Role::Control).await?;
    }
    drop(fillers);
    let freed_at = Instant::now();
    cluster.wait_until_ready().await?;
    print_recovery("full disks", freed_at);
    app::go_live(&cluster.cli, shop, "three").await?;
    for process in survivors {
        ensure!(process.is_alive(), "{process:?} has exited");
    }
    Ok(())
}

#[test]
fn a_single_node_reports_its_full_disk_and_still_commits() -> Result<()> {
    on_small_disks(1, async |cluster| {
        let node = &cluster.nodes[0];
        let mut shop = Shop::deploy(cluster, "one").await?;
        let cli = cluster.cli.in_dir(&shop.repository.dir);
        let built_release = shop.commit_version("two")?;
        app::create_release(&cli, &built_release).await?;
        check_usage(&cluster.cli_on(node)).await?;

        // Fills the disk until less than the required 20 MiB is free.
        let filler = fill_until_ballast_is_released(node).await?;
        shop.commit_version("three")?;
        let expected_messages = [
            DISK_FULL_MESSAGE,
            "of 200 MiB",
            "20 MiB must stay free",
            "node1",
        ];
        cli.expect_failure(REFUSED, &expected_messages, &["deploy"])
            .await?;
        let load = ["env", "prod", "load", &built_release, "--wait"];
        cli.expect_failure(1, &[DISK_FULL_MESSAGE, "must stay free"], &load)
            .await?;
        wait_until_full_disk_is_shown(&cli, &["env", "describe", "prod"]).await?;
        wait_until_full_disk_is_shown(&cli, &["events"]).await?;
        wait_until_full_disk_is_shown(&cli, &["cluster", "status"]).await?;

        // Fills the disk completely, so that the worker cannot write its state file (the ledger).
        // Commands still commit, because the Raft log is preallocated.
        let second_filler = fill(node)?;
        wait::until("a failure to write the ledger", async || {
            // The node can free a few pages meanwhile, so each attempt fills the disk again.
            append_until_full(&second_filler)?;
            cli.expect_failure(1, &[DISK_FULL_MESSAGE, "ledger"], &load)
                .await
        })
        .await?;
        drop(second_filler);

        // The space of the deleted ballast file is enough to reopen the Raft log and to commit.
        faults::kill(node, Role::Control).await?;
        cluster.wait_until_ready().await?;
        cli.ok(&["env", "set", "A=1"]).await?;

        drop(filler);
        cli.ok(&load).await?;
        wait::until_true("new ballast", async || has_ballast(node)).await
    })
}

#[test]
#[ignore = "long"]
fn a_full_disk_deletes_the_oldest_kept_data_until_it_has_room() -> Result<()> {
    on_small_disks(1, async |cluster| {
        let repository = Repository::create(&cluster.path().join("notes"))?;
        let manifest = "services: {web: {command: sleep 3600, scale: 0, volumes: [/data]}}";
        repository.write("fleet.yml", manifest)?;
        let cli = cluster.cli.in_dir(&repository.dir);
        cli.ok(&["apps", "create", "notes"]).await?;
        cli.ok(&["env", "guard", "prod", "0"]).await?;
        cli.ok(&["deploy", "--wait"]).await?;
        let write = "head -c 25000000 /dev/zero > $FLEET_MOUNT_DATA/file";
        for _ in 0..2 {
            cli.ok(&["run", "web", write]).await?;
            let destroy = ["volumes", "destroy", "web:/data", "--no-confirm"];
            wait::until("the volume is unused", async || cli.ok(&destroy).await).await?;
        }
        let before = cli.json(&["kept"]).await?;

        // Leaves 10 of the 20 MiB that must stay free. One volume makes up for that.
        let node = &cluster.nodes[0];
        let mut filler = tempfile::tempfile_in(&node.dir)?;
        let bytes = free_bytes(node)? - (10 << 20);
        io::copy(&mut File::open("/dev/zero")?.take(bytes), &mut filler)?;
        wait::until("the event", async || {
            let events = cli.ok(&["events"]).await?.stdout;
            ensure!(events.contains("is deleted early"), "{events}");
            Ok(())
        })
        .await?;
        wait::until_true("free space", async || {
            free_bytes(node).is_ok_and(|it| it > 30 << 20)
        })
        .await?;
        let after = cli.json(&["kept"]).await?;
        ensure!(
            after[0]["id"] == before[1]["id"] && after[1].is_null(),
            "{before} {after}"
        );
        Ok(())
    })
}

async fn check_usage(cli: &Cli) -> Result<()> {
    let usage = cli.json(&["node", "disk"]).await?;
    let text = cli.ok(&["node", "disk"]).await?.stdout;
    ensure!(usage["total_bytes"] == DISK_BYTES, "{usage}");
    ensure!(text.contains("200.00 MiB"), "{text}");
    for kind in [
        "raft-log",
        "builds",
        "unpacked-artefacts",
        "logs",
        "ballast",
    ] {
        ensure!(usage["bytes_by_kind"][kind].as_u64() > Some(0), "{usage}");
        ensure!(text.contains(kind), "{text}");
    }
    Ok(())
}

/// Runs the calling test in its own mount namespace, with one tmpfs per node.
fn on_small_disks(nodes: usize, test: impl AsyncFnOnce(&Cluster) -> Result<()>) -> Result<()> {
    if let Err(reason) = run(Command::new("unshare").args(["--net", "--mount", "true"])) {
        fleet_testing::skip(format!("mounting a tmpfs needs root: {reason:#}"));
        return Ok(());
    }
    let thread = std::thread::current();
    let name = thread.name();
    if netns::run_test_isolated(name.context("the thread is not named after the test")?)? {
        return Ok(());
    }
    tokio::runtime::Runtime::new()?.block_on(async {
        let options = format!("size={DISK_BYTES},mode=755");
        let mut cluster = Cluster::start_prepared(nodes, |dir| {
            fs::create_dir(dir)?;
            run(Command::new("mount")
                .args(["-t", "tmpfs", "-o", &options, "tmpfs"])
                .arg(dir))
            .map(drop)
        })
        .await?;
        let result = test(&cluster).await.with_context(|| cluster.logs());
        for mut node in cluster.nodes.drain(..) {
            node.end()?;
            run(Command::new("umount").arg("--lazy").arg(&node.dir))?;
        }
        result.and(cluster.end())
    })
}

fn has_ballast(node: &Node) -> bool {
    node.dir.join("run/ballast").exists()
}

/// Fills the disk except for 1 MiB, and waits until the agent deletes the ballast file. The filling
/// stops there, so it never takes the space that the agent frees.
async fn fill_until_ballast_is_released(node: &Node) -> Result<File> {
    ensure!(has_ballast(node), "{} has no ballast", node.name);
    let mut file = tempfile::tempfile_in(&node.dir)?;
    // The node writes and deletes files meanwhile, so the free space is measured for each step.
    let step = vec![0; 1 << 18];
    wait::until("the release of the ballast", async || {
        while free_bytes(node)? > 1 << 20 && has_ballast(node) {
            file.write_all(&step)?;
        }
        ensure!(!has_ballast(node), "{} bytes are free", free_bytes(node)?);
        Ok(())
    })
    .await?;
    Ok(file)
}

fn free_bytes(node: &Node) -> Result<u64> {
    let space = rustix::fs::statvfs(&node.dir)?;
    Ok(space.f_bavail * space.f_frsize)
}

/// Uses all free space until the file is dropped.
fn fill(node: &Node) -> Result<File> {
    let file = tempfile::tempfile_in(&node.dir)?;
    append_until_full(&file)?;
    Ok(file)
}

fn append_until_full(mut file: &File) -> Result<()> {
    let error = (0..DISK_BYTES / 4096).find_map(|_| file.write_all(&[b'\n'; 4096]).err());
    let kind = error.map(|error| error.kind());
    ensure!(kind == Some(io::ErrorKind::StorageFull), "{kind:?}");
    Ok(())
}

async fn wait_until_full_disk_is_shown(cli: &Cli, command: &[&str]) -> Result<()> {
    wait::until(&command.join(" "), async || {
        let output = cli.ok(command).await?.stdout;
        ensure!(output.contains(DISK_FULL_MESSAGE), "{output}");
        Ok(())
    })
    .await
}
