//! The leader's control process, an agent or the command line is killed at five points of a
//! promotion. The promotion completes, every sample is within the deployment bounds, and no request
//! fails. Repeating the command shows the rest of the promotion.

use anyhow::{Context as _, Result, ensure};
use fleet_cluster_tests::app::{self, Shop};
use fleet_cluster_tests::cli::Cli;
use fleet_cluster_tests::cluster::Cluster;
use fleet_cluster_tests::long_run;
use fleet_cluster_tests::process::Role;
use fleet_cluster_tests::sampler::Sampler;
use fleet_cluster_tests::told::Told;
use fleet_cluster_tests::workload::Load;
use fleet_cluster_tests::{faults, wait};
use tokio::process::Child;

/// Lines in the output of a promotion. The kill follows the first match.
const POINTS: [&str; 5] = [
    "Status: Running => Pending",
    " Placed on ",
    " Healthy",
    " Checking the new release for ",
    " No longer gets requests",
];

const COUNT: usize = 4;

#[derive(Clone, Copy, Debug)]
enum Victim {
    Leader,
    Agent,
    CommandLine,
}

const VICTIMS: [Victim; 3] = [Victim::Leader, Victim::Agent, Victim::CommandLine];

#[tokio::test(flavor = "multi_thread")]
async fn whoever_dies_in_it() -> Result<()> {
    let mut cluster = Cluster::start(3).await?;
    let sources = Shop::deploy(&cluster, "one").await?;
    let cli = cluster.cli.in_dir(&sources.repository.dir);
    cli.ok(&["env", "guard", "prod", "3", "-a", app::APP])
        .await?;
    let count = COUNT.to_string();
    let desired = ["env", "prod", "autoscaling", "desired", "active", &count];
    cli.ok(&[&desired[..], &["-a", app::APP, "--wait"]].concat())
        .await?;
    let load = app::traffic(cluster.ingresses(), 100).start();

    // All combinations take long. The short run covers each point once and each victim at least
    // once.
    let all = long_run();
    for (number, point) in POINTS.into_iter().enumerate() {
        let some = [VICTIMS[number % VICTIMS.len()]];
        let victims = if all { &VICTIMS[..] } else { &some[..] };
        for victim in victims {
            survive(&mut cluster, &cli, *victim, point)
                .await
                .with_context(|| format!("{victim:?} killed after {point:?}"))?;
        }
    }

    load.stop_without_failures().await?;
    cluster.agreed_state(3).await?;
    cluster.end()
}

/// A node loses power during a promotion. Its frontends start elsewhere, and the promotion
/// completes.
#[tokio::test(flavor = "multi_thread")]
async fn a_machine_dies_in_it() -> Result<()> {
    let cluster = Cluster::start(3).await?;
    let sources = Shop::deploy(&cluster, "one").await?;
    let cli = cluster.cli.in_dir(&sources.repository.dir);
    cli.ok(&["env", "guard", "prod", "3", "-a", app::APP])
        .await?;
    cli.ok(&["env", "set", "TURN=machine", "-a", app::APP])
        .await?;
    let mut story = Story::begin(&cli)?;
    story.told.until(" Started").await?;
    let leader = cluster.leader().await?;
    faults::power_off(&cluster.nodes[(leader + 1) % 3]).await?;
    story.ends_well().await?;
    app::wait_for_healthy_www(&cluster.api(leader)?, 2).await?;
    cluster.end()
}

async fn survive(cluster: &mut Cluster, cli: &Cli, victim: Victim, point: &str) -> Result<()> {
    let salt = format!("TURN={victim:?}-{}", point.trim().replace(' ', "-"));
    cli.ok(&["env", "set", &salt, "-a", app::APP]).await?;

    let sampler = Sampler::start(cluster.apis()?, app::APP, "www");
    let mut story = Story::begin(cli)?;
    story.told.until(point).await?;
    match victim {
        Victim::Leader => {
            let node = &cluster.nodes[cluster.leader().await?];
            let killed = faults::kill(node, Role::Control).await?;
            story.ends_well().await?;
            faults::replaced(node, &killed).await?;
        }
        Victim::Agent => {
            // This node has the frontends of the first slots, so its agent has the most to report.
            let index = (cluster.leader().await? + 1) % 3;
            faults::kill(&cluster.nodes[index], Role::Agent).await?;
            cluster.nodes[index].start().await?;
            story.ends_well().await?;
        }
        Victim::CommandLine => {
            story.command.kill().await?;
            let rest = cli
                .ok(&["releases", "promote", "-a", app::APP, "--wait"])
                .await?;
            ensure!(rest.stdout.trim_end().ends_with("OK"), "{rest}");
        }
    }
    cluster.ready().await?;
    let samples = sampler.stop().await?;
    let healthy = samples.iter().map(|sample| sample.healthy).min();
    let total = samples.iter().map(|sample| sample.total).max();
    let (healthy, total) = healthy.zip(total).context("nobody answered a sampler")?;
    // The default deployment bounds are 50 % and 200 %.
    ensure!(
        healthy >= COUNT / 2,
        "only {healthy} frontends were healthy"
    );
    ensure!(total <= COUNT * 2, "there were {total} frontends at once");
    only_one_release_is_left(cluster).await
}

async fn only_one_release_is_left(cluster: &Cluster) -> Result<()> {
    let api = cluster.api(0)?;
    wait::until("the end of the old release", async || {
        let releases = api.environment(app::APP, "prod").await?.releases;
        let names: Vec<&str> = releases.iter().map(|r| r.name.as_str()).collect();
        ensure!(releases.len() == 1, "{names:?} are loaded");
        ensure!(releases[0].active, "{names:?} is not active");
        Ok(())
    })
    .await
}

/// A running `fleet releases promote`.
struct Story {
    command: Child,
    told: Told,
}

impl Story {
    fn begin(cli: &Cli) -> Result<Story> {
        let mut command = cli.spawn(&["releases", "promote", "-a", app::APP])?;
        let told = Told::by(&mut command)?;
        Ok(Story { command, told })
    }

    async fn ends_well(&mut self) -> Result<()> {
        let story = self.told.to_the_end().await?;
        let status = self.command.wait().await?;
        ensure!(
            status.success() && story.ends_with("\nOK\n"),
            "it ended with {status}:\n{}",
            self.told.so_far()
        );
        Ok(())
    }
}
