//! The file system under one server of a durable database stops completing writes.

use std::{path::PathBuf, process::Command, time::Instant};

use anyhow::{Context as _, Result, ensure};
use fleet_cluster_tests::{durable::Database, node::Node, programs::run};

use super::{IMAGE, isolated, start};

/// Thaws the file system when it is dropped.
struct Frozen(PathBuf);

impl Frozen {
    fn volume_of(node: &Node) -> Result<Self> {
        let mounts = run(Command::new("findmnt").args(["-rn", "-t", "ext4", "-o", "TARGET"]))?;
        let mut all = mounts.lines().map(PathBuf::from);
        let path = all.rfind(|it| it.starts_with(node.dir.join("volumes")));
        let path = path.context("the volume has no file system of its own")?;
        run(Command::new("fsfreeze").arg("--freeze").arg(&path))?;
        Ok(Self(path))
    }
}

impl Drop for Frozen {
    fn drop(&mut self) {
        drop(run(Command::new("fsfreeze").arg("--unfreeze").arg(&self.0)));
    }
}

#[test]
#[ignore = "long"]
#[allow(clippy::print_stderr, reason = "for docs/benchmarks.md")]
fn writes_continue_after_a_disk_hangs_and_a_drain_waits_for_the_new_standby() -> Result<()> {
    isolated(IMAGE, async {
        let (cluster, _registry, database) =
            start(3, "options: {version: 15, durable: true, storage: 1}").await?;
        let writers = Database::writers(&cluster);
        for side in ["standby", "primary"] {
            let roles = database.until_protected(&cluster).await?;
            let victim = if side == "primary" {
                roles.primary
            } else {
                roles.standby
            };
            writers.progress(victim, 10).await?;
            let (frozen, began) = (Frozen::volume_of(&cluster.nodes[victim])?, Instant::now());
            database
                .until("the end of the protection", |it| {
                    it["replication"]["protected"] == false
                })
                .await?;
            for writer in 0..3 {
                writers.progress(writer, 10).await?;
            }
            let pause = (0..3).map(|it| writers.longest_pause(it, began)).max();
            eprintln!(
                "the disk of the {side} hangs: writes stop for {:.1?}",
                pause.unwrap_or_default()
            );
            database.check(&writers).await?;
            drop(frozen);
        }
        let standby = &cluster.nodes[database.until_protected(&cluster).await?.standby].name;
        let drained = database
            .app
            .cli
            .ok(&["node", "drain", standby, "--wait"])
            .await?;
        ensure!(
            drained.stderr.contains("there is one copy of main"),
            "{drained}"
        );
        ensure!(database.info().await?["replication"]["protected"] == true);
        database.check(&writers).await?;
        cluster.end()
    })
}
