//! An ACME server that fails at every step of an order, and then asks for an early renewal. The
//! server is Pebble, a test CA, behind a proxy that injects the faults.

use anyhow::{Context as _, Result, ensure};
use fleet_cluster_tests::cluster::Cluster;
use fleet_cluster_tests::wait;

use super::pebble::{self, Pebble};
use super::{DOMAIN, show, wait_until_issued};

/// The certificate lifetime in seconds. Without the server's renewal information (RFC 9773), the
/// renewal would begin after 100 s, later than the test waits.
const LIFETIME: u32 = 150;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long"]
async fn steps_are_retried_and_renewal_information_is_followed() -> Result<()> {
    if let Some(missing) = pebble::missing() {
        fleet_testing::skip(format!("{missing} is not installed (package pebble)"));
        return Ok(());
    }
    let cluster = Cluster::start(1).await?;
    let node = &cluster.nodes[0];
    let mut pebble = Pebble::start(cluster.path(), node.http(), node.https(), LIFETIME).await?;
    let directory = pebble.start_proxy().await?;
    let result = order_and_renew(&cluster, &pebble, &directory).await;
    result.with_context(|| pebble.log())?;
    drop(pebble);
    cluster.end()
}

async fn order_and_renew(cluster: &Cluster, pebble: &Pebble, directory: &str) -> Result<()> {
    let ca = pebble.server_ca.display().to_string();
    let add = ["cert", "add", "shop", "--acme", "--domain", DOMAIN];
    let directory_flags = ["--directory", directory, "--directory-ca", &ca];
    cluster
        .cli
        .ok(&[&add[..], &directory_flags].concat())
        .await?;
    wait_until_issued(cluster, "shop").await?;
    let log = pebble.log();
    // `fixtures/acme_proxy.py` logs these lines. It fails the first request of each of six steps.
    ensure!(log.matches("proxy: injected").count() == 6);
    ensure!(log.matches("proxy: finalized").count() == 1);

    // The server suggests an immediate renewal of the first certificate. Only the second one gets a
    // renewal window in the future, with an explanation URL that appears in the events.
    wait::until("the window of the renewed certificate", async || {
        let events = cluster.cli.ok(&["events"]).await?.stdout;
        ensure!(events.contains("https://ca.test/regular"), "{events}");
        ensure!(!events.contains("was not issued"), "{events}");
        Ok(())
    })
    .await?;
    let certificate = show(cluster, "shop").await?;
    // `due` means that the next order is scheduled.
    ensure!(certificate["acme"]["state"] == "due", "{certificate}");
    let log = pebble.log();
    ensure!(log.matches("proxy: finalized").count() == 2);
    ensure!(log.contains("proxy: an order replaces the first certificate"));
    // The proxy logs this for a request that arrives before `Retry-After` has passed.
    ensure!(!log.contains("proxy: too early"));
    Ok(())
}
