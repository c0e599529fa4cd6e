//! What a container can connect to.

use anyhow::{Result, ensure};
use fleet_cluster_tests::cluster::Cluster;
use fleet_cluster_tests::images::Project;
use fleet_cluster_tests::peers::{self, Peer, container};
use fleet_cluster_tests::wait;

use super::shop::Shop;

pub(super) const CALL_LEDGER: &str = "/get/ledger.prod.billing.fleet.local:3000/name";
pub(super) const HOLD_QUEUE: &str = "/hold_redis/resource-queue.prod.billing.fleet.local:6379";

pub(super) async fn check_own_environment(shop: &Shop) -> Result<()> {
    let Shop { web, api, .. } = shop;
    // These servers speak first. Only port 4000 is declared.
    web.expect("/greeting/api:4000", "api").await?;
    web.expect("/greeting/api:5000", "api").await?;
    web.expect("/greeting/api.shop.fleet.local:5000", "api")
        .await?;
    web.wait_for("/greeting/portless:5000", "portless").await?;
    api.expect("/greeting/api:5000", "api").await?;

    api.expect("/greeting/127.0.0.1:5001", "api").await?;
    let error = web.expect_failure("/greeting/api:5001").await?;
    ensure!(
        error.contains("ConnectionReset"),
        "a port on loopback: {error}"
    );

    // `api` does not have this resource in its `resources`.
    let reply = api.ask("/hold_redis/resource-cache:6379").await?;
    ensure!(reply.starts_with("-NOAUTH"), "{reply}");
    // The checksum arrives after a half-close.
    web.expect("/checksum/api:3000/100", "ok").await
}

pub(super) async fn check_other_app(cluster: &Cluster, shop: &Shop) -> Result<()> {
    let head = "resources: {queue: {type: redis, allow: [shop/qa]}}";
    let services = [container(
        "ledger",
        1,
        "port: 3000, resources: [queue], allow: [shop/qa]",
    )];
    let billing = peers::deploy(cluster, "billing", head, &services).await?;
    let ledger = Peer::new(cluster, 1, &billing, "ledger");
    // A missing route would also make the following connections fail.
    ledger
        .wait_for(&format!("/connect/{}", cluster.nodes[0].http()), "ok")
        .await?;

    let frontends = cluster.api(0)?.frontends("shop").await?;
    let mut targets = Vec::from_iter(
        frontends
            .iter()
            .map(|it| &*it.address)
            .filter(|it| !it.is_empty()),
    );
    ensure!(targets.len() >= 3, "{frontends:?}");
    targets.extend([
        "api:3000",
        "api.shop.fleet.local:3000",
        "api.prod.shop.fleet.local:3000",
        "resource-cache:6379",
    ]);
    let attempts = targets
        .iter()
        .map(async |it| ledger.expect_failure(&format!("/connect/{it}")).await);
    futures::future::try_join_all(attempts).await?;
    allow_and_withdraw(&billing, &shop.web).await
}

async fn allow_and_withdraw(billing: &Project, web: &Peer) -> Result<()> {
    let instance = web.ask("/instance").await?;
    web.expect_failure(CALL_LEDGER).await?;

    billing.replace("fleet.yml", "shop/qa", "shop/prod")?;
    billing.deploy().await?;
    web.wait_for(CALL_LEDGER, "ledger").await?;
    web.wait_for("/get/ledger.billing.fleet.local:3000/name", "ledger")
        .await?;
    // A connection to the service would end anyway, because a deploy replaces its frontend.
    wait::until("the allowed resource", async || web.ask(HOLD_QUEUE).await).await?;

    billing.replace("fleet.yml", "shop/prod", "shop/qa")?;
    billing.deploy().await?;
    wait_for_end_of_access(web).await?;
    web.expect("/instance", &instance).await
}

pub(super) async fn wait_for_end_of_access(web: &Peer) -> Result<()> {
    for action in ["/ping", CALL_LEDGER, HOLD_QUEUE] {
        wait::until("the access to end", async || {
            web.expect_failure(action).await
        })
        .await?;
    }
    Ok(())
}
