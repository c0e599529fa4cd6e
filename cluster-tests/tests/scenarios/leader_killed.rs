//! The leader's control process is killed during an activation. The next leader completes the
//! activation, the ingress of that node keeps serving, and no request fails.

use anyhow::{Result, ensure};
use fleet_cluster_tests::app::{self, Shop};
use fleet_cluster_tests::cluster::Cluster;
use fleet_cluster_tests::process::Role;
use fleet_cluster_tests::{faults, wait};

#[tokio::test(flavor = "multi_thread")]
async fn the_activation_completes() -> Result<()> {
    let cluster = Cluster::start(3).await?;
    let mut sources = Shop::deploy(&cluster, "one").await?;
    let cli = cluster.cli.in_dir(&sources.repository.dir);
    let next = sources.load_version(&cli, "two").await?;
    // The old release gets two more frontends, so the activation must first start two more of the
    // new release. The leader is killed during that time.
    app::scale(&cli, 4).await?;
    app::wait_for_healthy_www(&cluster.api(0)?, 4).await?;

    let load = app::traffic(cluster.ingresses(), 100).start();
    load.wait_for_requests(100).await?;
    let leader = cluster.leader().await?;
    let ingress = cluster.nodes[leader].process(Role::Ingress)?;

    cli.ok(&["env", "prod", "activate", &next, "-a", app::APP])
        .await?;
    let killed = faults::kill(&cluster.nodes[leader], Role::Control).await?;

    cluster.wait_until_active(app::APP, "prod", &next).await?;
    let after = wait::until("responses from only the new release", async || {
        let recent = load.next_requests(60).await?;
        ensure!(app::responses_from(&recent, "one") == 0, "{recent}");
        Ok(recent)
    })
    .await?;
    ensure!(after.failed() == 0, "{after}");
    ensure!(
        ingress.is_alive(),
        "the ingress of the killed leader exited too"
    );
    faults::wait_for_replacement(&cluster.nodes[leader], &killed).await?;
    cluster.wait_until_ready().await?;
    cluster.wait_for_equal_states(3).await?;
    load.stop_without_failures().await?;
    cluster.end()
}

/// The followers detect the closed connections of the leader and do not wait for an election
/// timeout. The timeouts here are longer than the test's deadline.
#[tokio::test(flavor = "multi_thread")]
async fn followers_detect_the_exit_without_a_timeout() -> Result<()> {
    let min_election_timeout = 4 * wait::DEFAULT_DEADLINE;
    let settings = format!(
        "[raft]\nelection_min_ms = {}\nelection_max_ms = {}\n",
        min_election_timeout.as_millis(),
        2 * min_election_timeout.as_millis()
    );
    let mut cluster = Cluster::start_configured(3, &settings).await?;
    let leader = cluster.leader().await?;
    let killed = std::time::Instant::now();
    cluster.kill_permanently(leader)?;
    cluster.cli.ok(&["apps", "create", "after"]).await?;
    eprintln!("written {:?} after the leader was killed", killed.elapsed());
    ensure!(
        killed.elapsed() < min_election_timeout,
        "the failover took as long as an election timeout"
    );
    cluster.end()
}
