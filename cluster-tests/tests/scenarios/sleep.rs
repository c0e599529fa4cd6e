//! Services that sleep, with faults during their wake-up.

use std::time::Duration;

use anyhow::{Result, ensure};
use fleet_cluster_tests::{cluster::Cluster, faults, process::Role, releases, workload};
use tokio::{net::TcpListener, time::timeout};

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long"]
async fn held_requests_survive_the_death_of_the_leader_and_of_another_ingress() -> Result<()> {
    let cluster = Cluster::start(3).await?;
    let (app, gate) = (
        releases::create(&cluster).await?,
        TcpListener::bind("127.0.0.1:0").await?,
    );
    let starting = async || anyhow::Ok(timeout(Duration::from_secs(90), gate.accept()).await??);
    let let_start = async || starting().await.map(drop);
    app.append("fleet.yml", "    scale: {count: 0-2}\n")?;
    std::fs::rename(app.dir.join("fleet.yml"), app.dir.join("convox.yml"))?;
    app.append(
        "convox.yml",
        &format!("    environment: [GATE={}]\n", gate.local_addr()?.port()),
    )?;
    app.cli.line("env sleep-after prod 5").await?;
    tokio::try_join!(app.deploy(), let_start())?;
    releases::until_nothing_runs(&cluster).await?;
    ensure!(app.cli.line("status").await?.contains("asleep"));

    let request = |node: usize| {
        let (address, host) = (cluster.nodes[node].http(), app.host("web"));
        tokio::spawn(async move { workload::get(address, &host, "/").await })
    };
    // The ingress that has caused the wake-up dies with its request.
    let (leader, lost) = (cluster.leader().await?, request(0));
    let frontend = starting().await?;
    let mut held = Vec::from_iter((0..40).map(|it| request(1 + it % 2)));
    let ingress = faults::kill(&cluster.nodes[0], Role::Ingress).await?;
    faults::kill(&cluster.nodes[leader], Role::Control).await?;
    faults::wait_for_replacement(&cluster.nodes[0], &ingress).await?;
    held.push(request(0));
    drop((lost.await?, frontend));
    for request in held {
        let exchange = request.await?;
        ensure!(exchange.body() == Some("one"), "{exchange:?}");
    }

    // The leader is dead before it learns of the request.
    cluster.wait_until_ready().await?;
    releases::until_nothing_runs(&cluster).await?;
    faults::kill(&cluster.nodes[cluster.leader().await?], Role::Control).await?;
    let held = request(1);
    let_start().await?;
    ensure!(held.await?.succeeded());

    // A session wakes it too, and outlasts the idle time.
    releases::until_nothing_runs(&cluster).await?;
    tokio::try_join!(app.cli.line("exec web -- sleep 10"), let_start())?;
    cluster.end()
}
