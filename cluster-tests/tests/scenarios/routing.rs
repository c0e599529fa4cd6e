//! Routing by host, unknown hosts, maintenance mode, and the drain time setting.

use std::net::SocketAddr;

use anyhow::{Context as _, Result, ensure};
use fleet_cluster_tests::app::{self, Shop};
use fleet_cluster_tests::cluster::Cluster;
use fleet_cluster_tests::history::Outcome;
use fleet_cluster_tests::{wait, workload};

#[tokio::test(flavor = "multi_thread")]
async fn hosts_select_the_release_and_maintenance_gives_503() -> Result<()> {
    let cluster = Cluster::start(2).await?;
    let mut sources = Shop::deploy(&cluster, "one").await?;
    let cli = cluster.cli.in_dir(&sources.repository.dir);
    let next = sources.load_version(&cli, "two").await?;

    for ingress in cluster.ingresses() {
        for service in ["www", "admin"] {
            expect(ingress, &app::host(service), "one").await?;
            expect(ingress, &format!("sub.{}", app::host(service)), "one").await?;
            // A release that runs but is not active yet is reachable under its own hosts.
            expect(ingress, &app::inactive_host(service, &next), "two").await?;
        }
        let unknown = workload::get(ingress, "www.prod.nothing.localhost", app::VERSION_PAGE).await;
        ensure!(status(&unknown.outcome) == Some(404), "{unknown:?}");
    }

    cli.ok(&["env", "prod", "maintenance", "ON", "-a", app::APP])
        .await?;
    wait::until("503 from every ingress", async || {
        for ingress in cluster.ingresses() {
            let response = app::get_version(ingress).await;
            ensure!(status(&response.outcome) == Some(503), "{response:?}");
        }
        Ok(())
    })
    .await?;
    cluster.end()
}

#[tokio::test(flavor = "multi_thread")]
async fn the_drain_time_is_set_and_described() -> Result<()> {
    let cluster = Cluster::start(1).await?;
    let sources = Shop::deploy(&cluster, "one").await?;
    let cli = cluster.cli.in_dir(&sources.repository.dir);
    let describe = ["env", "describe", "prod", "-a", app::APP];
    ensure!(cli.json(&describe).await?["drain"] == 30);

    cli.ok(&["env", "drain", "prod", "120", "-a", app::APP])
        .await?;
    let too_long = ["env", "drain", "prod", "3601", "-a", app::APP];
    let error = cli.ok(&too_long).await.err().map(|error| error.to_string());
    ensure!(error.is_some_and(|error| error.contains("must be at most")));

    ensure!(cli.json(&describe).await?["drain"] == 120);
    let text = cli.ok(&describe).await?.stdout;
    ensure!(
        text.contains("drain time") && text.contains("120 s"),
        "{text}"
    );
    cluster.end()
}

async fn expect(ingress: SocketAddr, host: &str, version: &str) -> Result<()> {
    let response = workload::get(ingress, host, app::VERSION_PAGE).await;
    let body = response
        .body()
        .with_context(|| format!("{host}: {:?}", response.outcome))?;
    ensure!(
        app::version_in(body) == version,
        "{host} responded with {body}"
    );
    Ok(())
}

fn status(outcome: &Outcome) -> Option<u16> {
    match outcome {
        Outcome::Response { status, .. } => Some(*status),
        Outcome::Error(_) => None,
    }
}
