//! The leader's control process is killed during an activation. The next leader completes the
//! activation, the ingress of that node keeps serving, and no request fails.

use anyhow::{Result, ensure};
use fleet_cluster_tests::app::{self, Shop};
use fleet_cluster_tests::cluster::Cluster;
use fleet_cluster_tests::process::Role;
use fleet_cluster_tests::workload::Load;
use fleet_cluster_tests::{faults, wait};

#[tokio::test(flavor = "multi_thread")]
async fn the_activation_completes() -> Result<()> {
    let cluster = Cluster::start(3).await?;
    let mut sources = Shop::deploy(&cluster, "one").await?;
    let shop = cluster.cli.in_dir(&sources.repository.dir);
    let next = sources.load_version(&shop, "two").await?;
    // With two more frontends in the old release, the new one must warm up. The leader is killed
    // during that time.
    app::scale(&shop, 4).await?;
    app::wait_for_healthy_www(&cluster.api(0)?, 4).await?;

    let load = app::traffic(cluster.ingresses(), 100).start();
    load.more(100).await?;
    let leader = cluster.leader().await?;
    let ingress = cluster.nodes[leader].process(Role::Ingress)?;

    shop.ok(&["env", "prod", "activate", &next, "-a", app::APP])
        .await?;
    let killed = faults::kill(&cluster.nodes[leader], Role::Control).await?;

    cluster.activated(app::APP, "prod", &next).await?;
    let after = wait::until("answers of the new release alone", async || {
        let mark = std::time::Instant::now();
        load.more(60).await?;
        let recent = load.so_far().since(mark);
        ensure!(app::answers_of(&recent, "one") == 0, "{recent}");
        Ok(recent)
    })
    .await?;
    ensure!(after.failed() == 0, "{after}");
    ensure!(
        ingress.is_alive(),
        "the ingress of the killed leader ended too"
    );
    faults::replaced(&cluster.nodes[leader], &killed).await?;
    cluster.ready().await?;
    cluster.agreed_state(3).await?;
    load.stop_without_failures().await?;
    cluster.end()
}

/// The followers detect the closed connections of the leader and do not wait for an election
/// timeout. The timeouts here are longer than the test's deadline.
#[tokio::test(flavor = "multi_thread")]
async fn its_death_is_noticed_at_once() -> Result<()> {
    let shortest = 4 * wait::GENEROUS;
    let minutes = format!(
        "[raft]\nelection_min_ms = {}\nelection_max_ms = {}\n",
        shortest.as_millis(),
        2 * shortest.as_millis()
    );
    let mut cluster = Cluster::start_configured(3, &minutes).await?;
    let leader = cluster.leader().await?;
    let killed = std::time::Instant::now();
    cluster.lose(leader)?;
    cluster.cli.ok(&["apps", "create", "after"]).await?;
    eprintln!("written {:?} after the leader was killed", killed.elapsed());
    ensure!(killed.elapsed() < shortest, "a timer was needed");
    cluster.end()
}
