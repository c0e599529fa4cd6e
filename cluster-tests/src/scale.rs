//! Three real control nodes with many simulated workers and ingresses, for `./dev bench scale` and its scenario.

mod zone;

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use fleet_proto::v1::{
    self, apps_client::AppsClient, builds_client::BuildsClient, cluster_client::ClusterClient,
    releases_client::ReleasesClient,
};
use fleet_simnodes::{Counts, Options, Traffic};
use futures::{StreamExt as _, TryStreamExt as _, stream};
use rustix::process::Signal;

use self::zone::Zone;
use crate::{
    api::Api,
    cluster::Cluster,
    commits_bench::random_id,
    images::Project,
    process::{self, Process, Role},
    wait,
};

pub const FRONTENDS_PER_APP: usize = 50;
const SMALL: &str = "small";
const STORE: &str = "  store: {command: [/bin/true], volumes: [/data], stateful: true, scale: 1}\n";
const DEADLINE: Duration = Duration::from_secs(180);
const CALLS_IN_FLIGHT: usize = 250;

#[derive(Debug)]
pub struct LargeCluster {
    zones: Vec<Zone>,
    /// The number of simulated nodes.
    size: usize,
    pub cluster: Cluster,
    pub leader: usize,
    small: Project,
}

/// The cost of deploying an app with two frontends.
#[derive(Clone, Copy, Debug)]
pub struct Deploy {
    pub time: Duration,
    pub orders: Traffic,
    pub routes: Traffic,
    pub gateway_tables: Traffic,
    pub log_settings: Traffic,
}

impl LargeCluster {
    /// Starts `workers` in three zones, a tenth as many ingresses, and one small app.
    pub async fn start(workers: usize) -> Result<Self> {
        process::raise_file_limit()?;
        let cluster = Cluster::start_configured(3, "roles = ['control']").await?;
        for node in &cluster.nodes {
            // It would probe the simulated gateways, which do not listen.
            wait::until("a gateway", async || node.process(Role::Gateway))
                .await?
                .signal(Signal::STOP)?;
        }
        let (size, mut zones) = (workers + workers / 10, Vec::new());
        let (first_ingress, cluster_size) = (u32::try_from(workers)?, u32::try_from(size)?);
        for zone in 0..3 {
            // The last zone will be lost, and the ingresses stay.
            let ingresses = (first_ingress..cluster_size).skip(zone).step_by(2);
            zones.push(Zone::start(&Options {
                workers: (0..first_ingress).skip(zone).step_by(3).collect(),
                ingresses: ingresses.filter(|_| zone < 2).collect(),
                cluster_size,
                zone,
                root: cluster.path().to_owned(),
                control: cluster.nodes[zone].api(),
                token: cluster.token(&["--uses", "1000"]).await?,
            })?);
        }
        wait::until_within("all sessions", DEADLINE, async || {
            let sessions = counts(&zones)?.sessions;
            ensure!(sessions >= size, "{sessions} have begun");
            Ok(())
        })
        .await?;
        // The end of their sessions changes every table, and would be counted as the effect of something else.
        wait::until("the loss of the frozen gateways", async || {
            let problems = cluster.api(0)?.status().await?.problem_details;
            ensure!(
                problems
                    .iter()
                    .filter(|it| it.kind == "GATEWAY_LOST")
                    .count()
                    == 3,
                "{problems:?}"
            );
            Ok(())
        })
        .await?;
        let (small, leader) = (
            Project::create(&cluster, SMALL).await?,
            cluster.leader().await?,
        );
        small.write("fleet.yml", &manifest("2"))?;
        small.deploy().await?;
        Ok(Self {
            zones,
            size,
            cluster,
            leader,
            small,
        })
    }

    /// Creates apps with a release each, of which every tenth is autoscaled. With `has_data`, another tenth has a
    /// frontend with a volume. Returns the requests that start them.
    pub async fn create_apps(
        &self,
        count: usize,
        has_data: bool,
    ) -> Result<Vec<v1::PromoteRequest>> {
        let (api, template) = (
            self.cluster.api(self.leader)?,
            Project::create(&self.cluster, "template").await?,
        );
        let all = FRONTENDS_PER_APP;
        let mut builds = Vec::new();
        for text in [
            manifest(&format!("{all}-{}", 2 * all)),
            manifest(&(all - 1).to_string()) + STORE,
            manifest(&all.to_string()),
        ] {
            template.write("fleet.yml", &text)?;
            template.cli.line("build").await?;
            builds.push(api.newest_build("template").await?);
        }
        let apps = (0..count).map(|it| {
            let kind = match it % 10 {
                0 => 0,
                5 if has_data => 1,
                _ => 2,
            };
            create_app(&api, format!("app{it}"), &builds[kind])
        });
        stream::iter(apps)
            .buffered(CALLS_IN_FLIGHT)
            .try_collect()
            .await
    }

    /// Returns the time from the first call until all three control nodes list all frontends as running.
    pub async fn promote(&self, requests: Vec<v1::PromoteRequest>) -> Result<Duration> {
        let total = self.quiet().await?.assigned + requests.len() * FRONTENDS_PER_APP;
        let (api, began) = (self.cluster.api(self.leader)?, Instant::now());
        let calls = requests.into_iter().map(async |it| {
            // On saturated cores, a call can wait longer than the usual timeout.
            ReleasesClient::new(api.stream_channel.clone())
                .promote(it)
                .await
                .map(drop)
        });
        let calls = stream::iter(calls).buffer_unordered(CALLS_IN_FLIGHT);
        tokio::time::timeout(DEADLINE, calls.try_collect::<()>()).await??;
        self.wait_for_running(total).await.map(|()| began.elapsed())
    }

    /// Waits until each volume has a current mirror.
    pub async fn until_protected(&self) -> Result<()> {
        let mut client = ClusterClient::new(self.cluster.api(self.leader)?.channel());
        // Each call simulates the loss of nodes.
        let mut ticks = tokio::time::interval(Duration::from_secs(2));
        wait::until_within("the mirrors", DEADLINE, async || {
            ticks.tick().await;
            let protection = client.get_protection(v1::GetProtectionRequest {}).await?;
            let v1::Protection { gaps, pending, .. } = protection.into_inner();
            let gaps = [gaps, pending].concat();
            ensure!(
                gaps.is_empty(),
                "{} gaps, such as {:?}",
                gaps.len(),
                gaps[0]
            );
            Ok(())
        })
        .await
    }

    /// Turns rebalancing off, which starts a frontend at any time. Returns how many it has moved, as far as the
    /// events go back.
    pub async fn stop_rebalancing(&self) -> Result<usize> {
        self.cluster.cli.line("node moves 0").await?;
        let events = self.cluster.api(self.leader)?.events().await?;
        Ok(events
            .iter()
            .filter(|it| it.r#type == "frontend.moving")
            .count())
    }

    pub async fn deploy_small(&self) -> Result<Deploy> {
        self.small.write("VERSION", &random_id())?;
        let (before, began) = (self.quiet().await?, Instant::now());
        self.small.cli.line("deploy").await?;
        let (time, after) = (began.elapsed(), self.quiet().await?);
        ensure!(
            after.started == before.started + 2,
            "{before:?} became {after:?}"
        );
        Ok(Deploy {
            time,
            orders: after.orders - before.orders,
            routes: after.routes - before.routes,
            gateway_tables: after.gateway_tables - before.gateway_tables,
            log_settings: after.log_settings - before.log_settings,
        })
    }

    /// Returns the times until the next write, and until all nodes have a new session. Fails if a worker is
    /// declared lost, or a frontend starts.
    pub async fn kill_leader(&mut self) -> Result<[Duration; 2]> {
        let (before, survivor) = (self.quiet().await?, (self.leader + 1) % 3);
        let (api, leader) = (
            self.cluster.api(survivor)?,
            self.cluster.nodes[self.leader].process(Role::Control)?,
        );
        write(&api).await?;
        let began = Instant::now();
        leader.kill()?;
        wait::until("a write", async || write(&api).await).await?;
        let written = began.elapsed();
        wait::until_true("new sessions", async || {
            self.counts()
                .is_ok_and(|it| it.sessions >= before.sessions + self.size)
        })
        .await?;
        let (connected, after) = (began.elapsed(), self.quiet().await?);
        ensure!(
            (after.started, after.assigned) == (before.started, before.assigned),
            "{before:?} became {after:?}"
        );
        ensure!(
            !api.events()
                .await?
                .iter()
                .any(|it| it.r#type == "node.lost"),
            "a worker was lost"
        );
        self.leader = self.cluster.leader().await?;
        Ok([written, connected])
    }

    /// Ends a third of the workers. Returns the number of their frontends, the time from the first loss that
    /// the leader declares until all replacements run, and the slowest write meanwhile.
    pub async fn lose_zone(&mut self) -> Result<(usize, [Duration; 2])> {
        let (before, api) = (self.quiet().await?, self.cluster.api(self.leader)?);
        self.zones.pop();
        let started = self.counts()?.started;
        wait::until_true("a lost worker", async || {
            self.frontends(self.leader, "lost")
                .await
                .is_ok_and(|it| it > 0)
        })
        .await?;
        let (began, mut slowest) = (Instant::now(), Duration::ZERO);
        let writes = wait::holds_for("writes", 2 * DEADLINE, async || {
            let began = Instant::now();
            write(&api)
                .await
                .map(|()| slowest = slowest.max(began.elapsed()))
        });
        tokio::select! {
            result = writes => result?,
            result = self.wait_for_running(before.assigned) => result?,
        }
        Ok((self.counts()?.started - started, [began.elapsed(), slowest]))
    }

    /// Waits until the nodes receive nothing but confirmations of heartbeats.
    pub async fn quiet(&self) -> Result<Counts> {
        // Longer than the longest pause in which the leader collects changes.
        let silence = Duration::from_millis(2_500);
        let (mut last, mut since) = (self.counts()?, Instant::now());
        wait::until_within("silence", DEADLINE, async || {
            if std::mem::replace(&mut last, self.counts()?) != last {
                since = Instant::now();
            }
            ensure!(since.elapsed() >= silence, "{last:?}");
            Ok(last)
        })
        .await
    }

    pub fn counts(&self) -> Result<Counts> {
        counts(&self.zones)
    }

    pub fn simulators(&self) -> Result<Vec<Process>> {
        self.zones.iter().map(Zone::process).collect()
    }

    pub fn end(self) -> Result<()> {
        drop(self.zones);
        self.cluster.end()
    }

    async fn wait_for_running(&self, total: usize) -> Result<()> {
        // The metrics include the list of problems, whose cost would count as that of the start.
        let mut ticks = tokio::time::interval(Duration::from_millis(250));
        ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        wait::until_within(&format!("{total} frontends"), DEADLINE, async || {
            ticks.tick().await;
            let counts = self.counts()?;
            ensure!(counts.assigned == total, "{counts:?}");
            for node in 0..3 {
                let running = self.frontends(node, "running").await?;
                ensure!(running == total, "{running} run");
            }
            Ok(())
        })
        .await
    }

    async fn frontends(&self, node: usize, state: &str) -> Result<usize> {
        self.cluster.nodes[node]
            .control_metric(&format!("fleet_control_frontends{{state=\"{state}\"}}"))
            .await
    }
}

fn counts(zones: &[Zone]) -> Result<Counts> {
    (zones.iter()).try_fold(Counts::default(), |sum, it| Ok(sum.plus(it.counts()?)))
}

fn manifest(count: &str) -> String {
    format!("services:\n  web: {{command: [/bin/true], port: 3000, scale: {{count: {count}}}}}\n")
}

async fn create_app(api: &Api, app: String, build: &v1::Build) -> Result<v1::PromoteRequest> {
    AppsClient::new(api.channel())
        .create(v1::CreateAppRequest {
            request_id: random_id(),
            name: app.clone(),
        })
        .await?;
    turn_guard_off(api, &app).await?;
    let request = v1::CreateBuildRequest {
        request_id: random_id(),
        app: app.clone(),
        sha256: build.sha256.clone(),
        name: build.name.clone(),
        environment: Some(String::new()),
        ..Default::default()
    };
    let created = BuildsClient::new(api.channel())
        .create(request)
        .await?
        .into_inner();
    api.wait(created.receipt.and_then(|it| it.wait)).await?;
    Ok(v1::PromoteRequest {
        request_id: random_id(),
        app,
        release: created.release_id,
        ..Default::default()
    })
}

async fn turn_guard_off(api: &Api, app: &str) -> Result<()> {
    let request = v1::SetGuardRequest {
        request_id: random_id(),
        app: app.to_owned(),
        environment: "prod".to_owned(),
        seconds: 0,
    };
    Ok(api.environments().set_guard(request).await.map(drop)?)
}

async fn write(api: &Api) -> Result<()> {
    turn_guard_off(api, SMALL).await
}
