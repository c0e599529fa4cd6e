//! SQLite, Redis and MariaDB survive the loss of either side of their second copies.
//!
//! The tests of `fleet-images` interrupt a round at each of its steps. Here the faults meet whichever
//! step runs, and the engines check the result.

#![allow(
    clippy::print_stderr,
    reason = "the tests show what each fault has cost"
)]

mod events;
mod mariadb;
mod writers;

use std::collections::{BTreeMap, BTreeSet};
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use fleet_cluster_tests::cluster::Cluster;
use fleet_cluster_tests::images::{self, DEADLINE, Project, Registry};
use fleet_cluster_tests::netns::Fault as Cut;
use fleet_cluster_tests::programs::run;
use fleet_cluster_tests::{durable, wait};
use fleet_proto::v1;

use self::writers::{Writers, numbers, request};
use super::isolated;

const MAX_LOSS: Duration = Duration::from_secs(60);
const READY: &str = "GET /.well-known/fleet/ready";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fault {
    Kill,
    Cut,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Side {
    Source,
    Mirror,
}

#[test]
fn data_on_a_node_that_is_cut_off_continues_elsewhere_and_its_last_writes_are_kept() -> Result<()> {
    survive(&["sqlite", "redis"], &[(Fault::Cut, Side::Source)])
}

#[test]
#[ignore = "long"]
fn each_engine_survives_each_fault_of_either_side() -> Result<()> {
    use {
        Fault::{Cut, Kill},
        Side::{Mirror, Source},
    };
    let faults = [(Kill, Mirror), (Cut, Mirror), (Kill, Source), (Cut, Source)];
    survive(&["sqlite", "redis", "mariadb"], &faults)
}

struct Trial {
    cluster: Cluster,
    app: Project,
    writers: Writers,
    /// The writes that each store has lost so far.
    lost: BTreeMap<&'static str, BTreeSet<u64>>,
    _registry: (Registry, tokio::task::JoinSet<()>),
}

fn survive(stores: &[&'static str], faults: &[(Fault, Side)]) -> Result<()> {
    with_trial(stores, async |trial| {
        for &(fault, side) in faults {
            // The short test hits only the node of the first store.
            let mut left = Vec::from(if faults.len() > 1 {
                stores
            } else {
                &stores[..1]
            });
            while let Some(store) = left.first() {
                let places = trial.until_protected().await?;
                let node = &places[*store][side as usize];
                left.retain(|it| places[*it][side as usize] != *node);
                let injected = Box::pin(trial.inject(fault, node, &places)).await;
                injected.with_context(|| format!("{fault:?} of {node}, with {places:?}"))?;
            }
        }
        Ok(())
    })
}

/// Runs a test in a protected cluster, while each store gets writes.
fn with_trial(
    stores: &[&'static str],
    test: impl AsyncFnOnce(&mut Trial) -> Result<()>,
) -> Result<()> {
    prepare_images(stores)?;
    isolated("python:3.11", async {
        let mut trial = Trial::start(Cluster::start_in_namespaces(3).await?, stores, "").await?;
        let app = &trial.app;
        app.cli
            .expect_failure(1, &["nothing was done"], &["cluster", "protect"])
            .await?;
        let shown = app.cli.line("cluster protect --yes").await?;
        ensure!(
            shown.contains("stops, because no other node has its data")
                && shown.contains("survives any one node"),
            "{shown}"
        );

        Box::pin(test(&mut trial)).await?;
        trial.until_protected().await?;
        trial.app.cli.line("cluster protect --off --yes").await?;
        trial.writers.progress(5).await?;
        trial.cluster.end()
    })
}

fn images_of(stores: &[&str]) -> Vec<&'static str> {
    let mut all = vec!["redis:7.2", "mariadb:11.4", "postgres:17"];
    all.retain(|image| {
        ["redis"]
            .iter()
            .chain(stores)
            .any(|it| image.starts_with(it))
    });
    all
}

/// It may download packages, so it must precede [`isolated`].
fn prepare_images(stores: &[&str]) -> Result<()> {
    let mut all = images_of(stores)
        .into_iter()
        .filter(|_| images::check_machine().is_ok());
    all.try_for_each(|it| images::base_image(it).map(drop))
}

/// The node of each store, and that of its mirror or standby.
type Places = BTreeMap<String, [String; 2]>;

impl Trial {
    /// `keys` are further keys of the service with the volume.
    async fn start(cluster: Cluster, stores: &[&'static str], keys: &str) -> Result<Self> {
        let registry = Registry::start_mirror(&cluster, "python:3.11").await?;
        images_of(stores)
            .into_iter()
            .try_for_each(|it| registry.add_base(it).map(drop))?;
        let forwarding = cluster.lan()?.forward(registry.address())?;
        let app = Project::copy_of(&cluster, "diary", "cluster-tests/fixtures/diary").await?;
        if !stores.contains(&"mariadb") {
            app.replace("fleet.yml", "  mariadb: {type: mariadb}\n", "")?;
            app.replace("fleet.yml", ", mariadb]", "]")?;
        }
        if stores.contains(&"postgres") {
            app.replace(
                "fleet.yml",
                "services:",
                "  postgres: {type: postgres}\nservices:",
            )?;
            app.replace("fleet.yml", "[redis", "[postgres, redis")?;
        }
        if stores.contains(&"web") {
            // The requests of a service wait while its Redis moves, which would hide the other pauses.
            app.replace("fleet.yml", "redis, ", "")
                .or_else(|_| app.replace("fleet.yml", "redis]", "]"))?;
            app.append("fleet.yml", "  queue: {build: ., port: 8000, scale: 2, resources: [redis], termination: {grace: 1}}\n")?;
        }
        app.replace("fleet.yml", "volumes:", &format!("{keys}volumes:"))?;
        app.cli.line("env guard prod 0").await?;
        app.cli.line("--timeout 10m deploy").await?;
        let writers = Writers::start(&app, stores, cluster.nodes[0].http());
        writers.progress(5).await?;
        let lost = stores.iter().map(|it| (*it, BTreeSet::new())).collect();
        Ok(Self {
            cluster,
            app,
            writers,
            lost,
            _registry: (registry, forwarding),
        })
    }

    async fn places(&self, node: usize) -> Result<Places> {
        let it = self.cluster.api(node)?.environment("diary", "prod").await?;
        let volumes = it
            .volumes
            .into_iter()
            .map(|it| (it.name, [it.node, it.mirror_node]));
        let resources = it.resources.into_iter().map(|it| {
            (
                it.name,
                [
                    it.node,
                    it.replication.map_or(it.mirror_node, |it| it.standby),
                ],
            )
        });
        Ok(volumes.chain(resources).collect())
    }

    async fn until_protected(&self) -> Result<Places> {
        wait::until_within("the protection", 2 * DEADLINE, async || {
            let status = self.app.cli.line("status").await?;
            ensure!(
                status.contains("Protection: the cluster survives any one node"),
                "{status}"
            );
            self.places(0).await
        })
        .await
    }

    async fn inject(&mut self, fault: Fault, name: &str, before: &Places) -> Result<()> {
        let victim = self.cluster.index_of(name)?;
        let others = [(victim + 1) % 3, (victim + 2) % 3];
        self.writers.route_to(self.cluster.nodes[others[0]].http());
        // Several rounds, with writes of every age.
        self.writers
            .progress(60 + 9 * self.lost.values().flatten().count() % 50)
            .await?;
        let (nodes, began) = (&self.cluster.nodes, Instant::now());
        let cut = match fault {
            Fault::Kill => durable::kill(&nodes[victim]).await.map(|()| None)?,
            Fault::Cut => Some(Cut::partition(
                self.cluster.lan()?,
                nodes,
                [&[victim], &others],
            )?),
        };
        wait::until_within("the loss of the node", 2 * DEADLINE, async || {
            let all = self.cluster.api(others[0])?.nodes().await?;
            ensure!(all.iter().any(|it| it.state() == v1::NodeState::Lost));
            let places = self.places(others[0]).await?;
            ensure!(places.values().all(|it| it[0] != name), "{places:?}");
            Ok(())
        })
        .await?;
        self.writers.progress(1).await?;
        eprintln!(
            "{fault:?} of {name}: all stores work after {:.0?}",
            began.elapsed()
        );
        request(nodes[others[0]].http(), "", READY).await?;
        match cut {
            Some(cut) => {
                let check = request(nodes[victim].http(), "", READY).await;
                ensure!(
                    check
                        .as_ref()
                        .is_err_and(|it| it.to_string().contains("cut off")),
                    "{check:?}"
                );
                // Clients still reach it, but it has no writer.
                let write = request(
                    nodes[victim].http(),
                    &self.app.host("sqlite"),
                    "POST /sqlite/0",
                )
                .await;
                ensure!(write.is_err(), "the node that is cut off still writes");
                cut.heal(self.cluster.lan()?).await?;
            }
            None => self.cluster.nodes[victim].start().await?,
        }
        self.cluster.wait_until_ready().await?;
        for store in Vec::from_iter(self.lost.keys().copied()) {
            let checked = self.check(store, before[store][0] == name, began).await;
            checked.context(store)?;
        }
        Ok(())
    }

    async fn check(&mut self, store: &'static str, has_moved: bool, fault: Instant) -> Result<()> {
        let (acknowledged, missing) = self.writers.compare(store).await?;
        let lost = &missing - &self.lost[store];
        self.lost.insert(store, missing);
        if !has_moved || store == "mariadb" {
            ensure!(
                lost.is_empty(),
                "it has lost {lost:?}, although no mirror took over"
            );
            return Ok(());
        }
        if let Some((first, last)) = lost.first().zip(lost.last()) {
            let span = acknowledged[last] - acknowledged[first];
            eprintln!("  {store} has lost {} writes of {span:.1?}", lost.len());
            ensure!(span < MAX_LOSS, "it has lost the writes of {span:?}");
            let mut old_writes = acknowledged
                .range(first..)
                .filter(|(number, at)| *number <= last || **at < fault);
            ensure!(
                old_writes.all(|it| lost.contains(it.0)),
                "the surviving writes are no prefix: {lost:?}"
            );
        }
        let kept = self.read_kept(store).await?;
        ensure!(
            lost.is_subset(&kept),
            "the kept copy lacks {:?}",
            &lost - &kept
        );
        Ok(())
    }

    async fn kept_id(&self, store: &str) -> Result<String> {
        let all = self.app.cli.json(&["kept"]).await?;
        let mut entries = all.as_array().into_iter().flatten();
        let kept = entries.find(|it| it["name"] == store && it["reason"] == "failed_over");
        let id = kept.with_context(|| format!("nothing is kept: {all}"))?["id"].to_string();
        Ok(id.trim_matches('"').to_owned())
    }

    /// Reads the old data of a store as the hint in `fleet kept` proposes, and removes it.
    async fn read_kept(&self, store: &str) -> Result<BTreeSet<u64>> {
        let cli = &self.app.cli;
        let id = &self.kept_id(store).await?;
        if store == "sqlite" {
            let files = cli.retry(&["cp", "--kept", id, "."]).await?;
            ensure!(files.stdout.contains(" diary.db\n"), "{files}");
            cli.expect_failure(4, &["No such file"], &["cp", "--kept", id, "../label"])
                .await?;
            let directory = self.cluster.path().join(format!("rescued-{id}"));
            cli.line(&format!("cp --kept {id} . {}", directory.display()))
                .await?;
            let file = directory.join("diary.db");
            let script = "import sqlite3, sys; print(sqlite3.connect(sys.argv[1]).execute('SELECT n FROM numbers').fetchall())";
            let rows = run(Command::new("/usr/bin/python3")
                .args(["-c", script])
                .arg(file))?;
            cli.line(&format!("kept purge {id} --no-confirm")).await?;
            return Ok(numbers(&rows));
        }
        cli.retry(&["kept", "restore", id, "--to", "rescue"])
            .await?;
        let list = async || {
            self.feed("resources console redis -e rescue", "LRANGE numbers 0 -1")
                .await
        };
        let rows = wait::until_within("the kept data", DEADLINE, list).await?;
        cli.line("env destroy rescue --no-confirm --no-snapshot --wait")
            .await?;
        Ok(numbers(&rows))
    }

    async fn feed(&self, line: &str, input: &str) -> Result<String> {
        let file = self.cluster.path().join("input");
        std::fs::write(&file, input)?;
        self.app.cli.with_stdin(&file).line(line).await
    }
}
