//! The leader's control process, an agent or the `fleet` command is killed at five points of a
//! promotion. The promotion completes, enough frontends stay healthy, not too many exist at once,
//! and no request fails. A killed `fleet` command is run again, and must end with `OK`.
//!
//! The tests shorten the *guard period* to 3 s. It is the last step of a promotion, in which fleet
//! watches the new release and rolls back if it fails.

use anyhow::{Context as _, Result, ensure};
use fleet_cluster_tests::app::{self, Shop};
use fleet_cluster_tests::cli::Cli;
use fleet_cluster_tests::cluster::Cluster;
use fleet_cluster_tests::live_output::LiveOutput;
use fleet_cluster_tests::long_run;
use fleet_cluster_tests::process::Role;
use fleet_cluster_tests::sampler::{self, Sampler};
use fleet_cluster_tests::{faults, wait};
use tokio::process::Child;

/// Texts in the output of a promotion. For each, a process is killed when it first appears.
const KILL_POINTS: [&str; 5] = [
    "Status: Running => Pending",
    " Placed on ",
    " Healthy",
    " Checking the new release for ",
    " No longer gets requests",
];

/// The desired number of frontends.
const COUNT: usize = 4;

#[derive(Clone, Copy, Debug)]
enum Victim {
    Leader,
    Agent,
    CommandLine,
}

const VICTIMS: [Victim; 3] = [Victim::Leader, Victim::Agent, Victim::CommandLine];

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long"]
async fn a_promotion_survives_the_kill_of_the_leader_an_agent_or_the_client() -> Result<()> {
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
    let all_combinations = long_run();
    for (number, point) in KILL_POINTS.into_iter().enumerate() {
        let one_victim = [VICTIMS[number % VICTIMS.len()]];
        let victims = if all_combinations {
            &VICTIMS[..]
        } else {
            &one_victim[..]
        };
        for victim in victims {
            promote_and_kill(&mut cluster, &cli, *victim, point)
                .await
                .with_context(|| format!("{victim:?} killed after {point:?}"))?;
        }
    }

    load.stop_without_failures().await?;
    cluster.wait_for_equal_states(3).await?;
    cluster.end()
}

/// A node loses power during a promotion. Its frontends start elsewhere, and the promotion
/// completes.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "long"]
async fn a_promotion_survives_the_loss_of_a_node() -> Result<()> {
    let cluster = Cluster::start(3).await?;
    let sources = Shop::deploy(&cluster, "one").await?;
    let cli = cluster.cli.in_dir(&sources.repository.dir);
    cli.ok(&["env", "guard", "prod", "3", "-a", app::APP])
        .await?;
    cli.ok(&["env", "set", "TURN=machine", "-a", app::APP])
        .await?;
    let mut promotion = Promotion::begin(&cli)?;
    promotion.output.wait_for(" Started").await?;
    let leader = cluster.leader().await?;
    faults::power_off(&cluster.nodes[(leader + 1) % 3]).await?;
    promotion.expect_success().await?;
    app::wait_for_healthy_www(&cluster.api(leader)?, 2).await?;
    cluster.end()
}

async fn promote_and_kill(
    cluster: &mut Cluster,
    cli: &Cli,
    victim: Victim,
    point: &str,
) -> Result<()> {
    // Changing any variable creates a new release to promote.
    let variable = format!("TURN={victim:?}-{}", point.trim().replace(' ', "-"));
    cli.ok(&["env", "set", &variable, "-a", app::APP]).await?;

    let sampler = Sampler::start(cluster.apis()?, app::APP, "www");
    let mut promotion = Promotion::begin(cli)?;
    promotion.output.wait_for(point).await?;
    match victim {
        Victim::Leader => {
            let node = &cluster.nodes[cluster.leader().await?];
            let killed = faults::kill(node, Role::Control).await?;
            promotion.expect_success().await?;
            faults::wait_for_replacement(node, &killed).await?;
        }
        Victim::Agent => {
            let follower = (cluster.leader().await? + 1) % 3;
            faults::kill(&cluster.nodes[follower], Role::Agent).await?;
            cluster.nodes[follower].start().await?;
            promotion.expect_success().await?;
        }
        Victim::CommandLine => {
            promotion.command.kill().await?;
            let rest = cli
                .ok(&["releases", "promote", "-a", app::APP, "--wait"])
                .await?;
            ensure!(rest.stdout.trim_end().ends_with("OK"), "{rest}");
        }
    }
    cluster.wait_until_ready().await?;
    let samples = sampler.stop().await?;
    let (healthy, total) = sampler::extremes(&samples)?;
    // By default, 50 % of the desired number stay healthy, and at most 200 % exist.
    ensure!(
        healthy >= COUNT / 2,
        "only {healthy} frontends were healthy"
    );
    ensure!(total <= COUNT * 2, "there were {total} frontends at once");
    wait_for_one_release(cluster).await
}

async fn wait_for_one_release(cluster: &Cluster) -> Result<()> {
    let api = cluster.api(0)?;
    wait::until("the old release to be unloaded", async || {
        let releases = api.environment(app::APP, "prod").await?.releases;
        let names: Vec<&str> = releases.iter().map(|r| r.name.as_str()).collect();
        ensure!(releases.len() == 1, "{names:?} are loaded");
        ensure!(releases[0].active, "{names:?} is not active");
        Ok(())
    })
    .await
}

/// A running `fleet releases promote`.
struct Promotion {
    command: Child,
    output: LiveOutput,
}

impl Promotion {
    fn begin(cli: &Cli) -> Result<Promotion> {
        let mut command = cli.spawn(&["releases", "promote", "-a", app::APP])?;
        let output = LiveOutput::capture(&mut command)?;
        Ok(Promotion { command, output })
    }

    async fn expect_success(&mut self) -> Result<()> {
        let stdout = self.output.wait_for_end().await?;
        let status = self.command.wait().await?;
        ensure!(
            status.success() && stdout.ends_with("\nOK\n"),
            "it ended with {status}:\n{}",
            self.output.so_far()
        );
        Ok(())
    }
}
