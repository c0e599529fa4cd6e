//! Protection is never worse than none: two clusters meet the same events, and only one is protected.

use std::fmt::Write as _;
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use fleet_cluster_tests::cluster::Cluster;
use fleet_cluster_tests::disk::Disk;
use fleet_cluster_tests::images::DEADLINE;
use fleet_cluster_tests::netns::{Fault as Cut, Lan};
use fleet_cluster_tests::programs::run;
use fleet_cluster_tests::{binaries::binaries, durable, wait};
use futures::future::try_join_all;

use super::{MAX_LOSS, Trial, isolated, prepare_images, with_trial};
use crate::upgrade::installed::InstalledDaemon;

/// `web` stores nothing, and has two frontends.
const STORES: [&str; 5] = ["web", "sqlite", "redis", "postgres", "mariadb"];

/// Longer than the time after which a mirror takes over from a dead node.
const DOWNTIME: Duration = Duration::from_secs(30);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Event {
    /// Each node reboots, as soon as the one before is back.
    RebootEach,
    /// This many nodes reboot at once. The first has the volume.
    Reboot(usize),
    PowerCut(usize),
    /// The node of the volume is cut off, this often and for these seconds.
    NetworkFailure(u32, u64),
    FullVolume,
    FullDisk,
    Resize,
    Upgrade,
}

/// What an event has cost.
struct Row {
    /// The number of acknowledged writes that are gone, and the longest time that they span.
    lost: (usize, Duration),
    /// From the end of the event until each store has acknowledged a write.
    back_after: Duration,
    /// For each store, the longest pause and the failed requests.
    outages: String,
}

#[test]
fn a_reboot_hands_the_data_over_with_what_was_written_in_the_stop() -> Result<()> {
    with_trial(&STORES[..3], async |trial| {
        let before = trial.until_protected().await?;
        let node = trial.cluster.index_of(&before["sqlite"][0])?;
        let start = trial.route_around(node).await?;
        trial.cluster.nodes[node].stop().await?;
        trial.writers.progress(5).await?;
        ensure!(
            trial.writers.outage("web", start).1 == 0,
            "a stateless request has failed"
        );
        trial.cluster.nodes[node].start().await?;
        let mut after = trial.until_protected().await?;
        after.get_mut("sqlite").context("no volume")?.reverse();
        ensure!(
            after["sqlite"] == before["sqlite"],
            "the nodes have not swapped their roles"
        );
        ensure!(trial.newly_lost().await?.0 == 0);
        trial.expect_no_trace().await
    })
}

#[test]
#[ignore = "long"]
fn a_node_that_returns_with_a_gigabyte_receives_under_a_twentieth_of_it() -> Result<()> {
    with_trial(&STORES[1..2], async |trial| {
        trial
            .in_volume("head -c 1000000000 /dev/urandom > archive")
            .await?;
        let node = trial.node_of_volume().await?;
        trial.route_around(node).await?;
        trial.cluster.nodes[node].stop().await?;
        trial.writers.progress(20).await?;
        let before = trial.received_bytes(node)?;
        trial.cluster.nodes[node].start().await?;
        ensure!(trial.until_protected().await?["sqlite"][1] == trial.cluster.nodes[node].name);
        let received = trial.received_bytes(node)? - before;
        eprintln!("the node has received {received} bytes");
        ensure!(received < 50_000_000);
        Ok(())
    })
}

/// With a binary log, which only a protected server has, MariaDB tries again once a minute.
#[test]
#[ignore = "long"]
fn the_standby_of_mariadb_takes_over_from_a_full_disk() -> Result<()> {
    prepare_images(&STORES)?;
    isolated("python:3.11", async {
        let mut site = Box::pin(Site::start(true)).await?;
        let trial = &mut site.trial;
        let [primary, standby] = trial.until_protected().await?["mariadb"].clone();
        let start = Instant::now();
        let file = trial.cluster.nodes[trial.cluster.index_of(&primary)?]
            .dir
            .join("volumes/.filler");
        wait::until_within("the fail-over", DEADLINE, async || {
            fill(&file)?;
            ensure!(trial.places(0).await?["mariadb"][0] == standby);
            Ok(())
        })
        .await?;
        std::fs::remove_file(file)?;
        trial.writers.progress(5).await?;
        eprintln!(
            "MariaDB has paused for {:.1?}",
            trial.writers.outage("mariadb", start).0
        );
        trial.until_protected().await?;
        ensure!(trial.newly_lost().await?.0 == 0);
        site.trial.cluster.end()
    })
}

#[test]
#[ignore = "long"]
fn no_event_is_worse_with_protection() -> Result<()> {
    use Event::*;
    let events = [
        RebootEach,
        Reboot(2),
        Reboot(3),
        Upgrade,
        Resize,
        FullVolume,
        FullDisk,
        NetworkFailure(1, 5),
        NetworkFailure(3, 18),
        PowerCut(1),
        PowerCut(3),
    ];
    prepare_images(&STORES)?;
    isolated("python:3.11", async {
        let (mut plain, mut protected) =
            tokio::try_join!(Box::pin(Site::start(false)), Box::pin(Site::start(true)))?;
        eprintln!(
            "| Event | Protected | Lost writes | Back after | Longest pause (failed requests): {} |",
            STORES.join(" | ")
        );
        let mut worse = Vec::new();
        for event in events {
            let rows =
                tokio::try_join!(Box::pin(plain.meet(event)), Box::pin(protected.meet(event)));
            let (without, with) = rows.with_context(|| format!("{event:?}"))?;
            for (
                mark,
                Row {
                    lost: (count, span),
                    back_after,
                    outages,
                },
            ) in [("no", &without), ("yes", &with)]
            {
                eprintln!(
                    "| {event:?} | {mark} | {count} of {span:.1?} | {:.1} s |{outages}",
                    back_after.as_secs_f64()
                );
            }
            let is_sudden = matches!(event, PowerCut(_) | NetworkFailure(..));
            let loses_more = with.lost.1 >= MAX_LOSS || with.lost.0 > 0 && !is_sudden;
            worse.extend(
                (loses_more || with.back_after > without.back_after + Duration::from_secs(10))
                    .then_some(event),
            );
        }
        ensure!(worse.is_empty(), "protection is worse in {worse:?}");
        plain.trial.cluster.end()?;
        protected.trial.cluster.end()
    })
}

struct Site {
    trial: Trial,
    is_protected: bool,
    daemon: InstalledDaemon,
    /// Each node has its volumes on a disk of its own.
    _disks: Vec<Disk>,
}

impl Site {
    async fn start(is_protected: bool) -> Result<Self> {
        let daemon = InstalledDaemon::new(&binaries()?.fleetd)?;
        let cluster = Cluster::start_in(Lan::create(3)?, 3, &daemon.path()).await?;
        let disks = cluster
            .nodes
            .iter()
            .map(|it| Disk::mount_new(&it.dir.join("volumes"), "3G"));
        let disks = disks.collect::<Result<_>>()?;
        let trial = Box::pin(Trial::start(
            cluster,
            &STORES,
            "volumeSizes: {/data: 64Mi}, ",
        ))
        .await?;
        if is_protected {
            trial.app.cli.line("cluster protect --yes").await?;
        }
        Ok(Self {
            trial,
            is_protected,
            daemon,
            _disks: disks,
        })
    }

    async fn meet(&mut self, event: Event) -> Result<Row> {
        let node = self.trial.node_of_volume().await?;
        let start = self.trial.route_around(node).await?;
        self.inject(event, node).await?;
        let (trial, end) = (&mut self.trial, Instant::now());
        trial.writers.progress(1).await?;
        let (back_after, mut outages) = (end.elapsed(), String::new());
        trial.cluster.wait_until_ready().await?;
        if self.is_protected {
            trial.until_protected().await?;
        }
        trial.writers.progress(5).await?;
        if matches!(event, Event::Reboot(_) | Event::RebootEach) {
            trial.expect_no_trace().await?;
        }
        for (pause, failed) in STORES.map(|it| trial.writers.outage(it, start)) {
            write!(outages, " {:.1} s ({failed}) |", pause.as_secs_f64())?;
        }
        Ok(Row {
            lost: trial.newly_lost().await?,
            back_after,
            outages,
        })
    }

    async fn inject(&mut self, event: Event, node: usize) -> Result<()> {
        let (trial, all) = (&mut self.trial, [node, (node + 1) % 3, (node + 2) % 3]);
        match event {
            Event::RebootEach => {
                for node in all {
                    trial.cluster.wait_until_ready().await?;
                    trial.route_around(node).await?;
                    trial.switch_off_and_on(&[node], true).await?;
                }
            }
            Event::Reboot(count) => trial.switch_off_and_on(&all[..count], true).await?,
            Event::PowerCut(count) => trial.switch_off_and_on(&all[..count], false).await?,
            Event::NetworkFailure(times, seconds) => {
                for _ in 0..times {
                    trial.cluster.wait_until_ready().await?;
                    let lan = trial.cluster.lan()?;
                    let cut = Cut::partition(lan, &trial.cluster.nodes, [&all[..1], &all[1..]])?;
                    last_for(Duration::from_secs(seconds)).await?;
                    cut.heal(lan).await?;
                }
            }
            Event::FullVolume => {
                trial.in_volume("! cat /dev/urandom > debug.log").await?;
                last_for(DOWNTIME / 2).await?;
                trial.in_volume("rm debug.log").await?;
            }
            Event::FullDisk => {
                let file = trial.cluster.nodes[node].dir.join("volumes/.filler");
                fill(&file)?;
                last_for(DOWNTIME / 2).await?;
                std::fs::remove_file(file)?;
            }
            Event::Resize => drop(trial.app.cli.line("volumes resize sqlite 128Mi").await?),
            Event::Upgrade => {
                self.daemon.replace_with_other_build(&binaries()?.fleetd)?;
                trial
                    .cluster
                    .cli
                    .line("cluster upgrade --timeout 3m")
                    .await?;
            }
        }
        Ok(())
    }
}

/// The file keeps the space that it got.
fn fill(file: &Path) -> Result<()> {
    ensure!(run(Command::new("fallocate").arg("-l4G").arg(file)).is_err());
    Ok(())
}

/// The duration of a fault is part of the event.
async fn last_for(span: Duration) -> Result<()> {
    wait::holds_for("the fault", span, async || Ok(())).await
}

impl Trial {
    async fn node_of_volume(&self) -> Result<usize> {
        self.cluster.index_of(&self.places(0).await?["sqlite"][0])
    }

    /// Sends the writes to the node that fails last. Returns the time from which all go there.
    async fn route_around(&self, node: usize) -> Result<Instant> {
        self.writers
            .route_to(self.cluster.nodes[(node + 2) % 3].http());
        self.writers.progress(3).await.map(|()| Instant::now())
    }

    async fn switch_off_and_on(&mut self, nodes: &[usize], is_orderly: bool) -> Result<()> {
        let all = self.cluster.nodes.iter_mut().enumerate();
        let mut all =
            Vec::from_iter(all.filter_map(|(index, it)| nodes.contains(&index).then_some(it)));
        try_join_all(all.iter_mut().map(async |it| match is_orderly {
            true => it.stop().await,
            false => durable::kill(it).await,
        }))
        .await?;
        last_for(DOWNTIME).await?;
        try_join_all(all.iter_mut().map(|it| it.start()))
            .await
            .map(drop)
    }

    async fn in_volume(&self, script: &str) -> Result<String> {
        let script = format!("cd /data && {script}");
        Ok(self
            .app
            .cli
            .ok(&["exec", "sqlite", "--", "sh", "-c", &script])
            .await?
            .stdout)
    }

    fn received_bytes(&self, node: usize) -> Result<u64> {
        let table = run(self
            .cluster
            .lan()?
            .lan_host(node)?
            .command("cat".as_ref())
            .arg("/proc/net/dev"))?;
        let row = table.lines().find_map(|it| it.trim().strip_prefix("eth0:"));
        Ok(row
            .and_then(|it| it.split_whitespace().next())
            .context(table.clone())?
            .parse()?)
    }

    async fn newly_lost(&mut self) -> Result<(usize, Duration)> {
        let (mut count, mut span) = (0, Duration::ZERO);
        for (store, known) in self.lost.iter_mut().filter(|it| *it.0 != "web") {
            let (acknowledged, missing) = self.writers.compare(store).await?;
            let lost = &missing - known;
            if let Some((first, last)) = lost.first().zip(lost.last()) {
                span = span.max(acknowledged[last] - acknowledged[first]);
            }
            (count, *known) = (count + lost.len(), missing);
        }
        Ok((count, span))
    }

    /// After reboots, the volume has what each stop wrote, and nothing is left to do.
    async fn expect_no_trace(&self) -> Result<()> {
        let runs = self.in_volume("cat runs").await?;
        ensure!(
            runs.contains("stop") && runs.replace("start\nstop\n", "") == "start\n",
            "{runs}"
        );
        wait::until_within("no kept data and no problem", DEADLINE, async || {
            let (kept, status) = (
                self.app.cli.json(&["kept"]).await?,
                self.app.cli.line("status").await?,
            );
            ensure!(
                kept == serde_json::json!([]) && !status.contains("Problems"),
                "{kept}\n{status}"
            );
            Ok(())
        })
        .await
    }
}
