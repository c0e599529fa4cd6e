//! `activate --wait` returns only after every live ingress has confirmed. While one ingress is
//! frozen, the command waits and names its node. After it has returned, the old release serves no
//! request.

use std::time::Instant;

use anyhow::{Context as _, Result, ensure};
use fleet_cluster_tests::app::{self, Shop};
use fleet_cluster_tests::cluster::Cluster;
use fleet_cluster_tests::process::Role;
use fleet_cluster_tests::told::Told;
use fleet_cluster_tests::workload::Load;
use fleet_cluster_tests::{faults, wait};

#[tokio::test(flavor = "multi_thread")]
async fn activation_waits_for_it_and_says_so() -> Result<()> {
    let cluster = Cluster::start(3).await?;
    let mut sources = Shop::deploy(&cluster, "one").await?;
    let shop = cluster.cli.in_dir(&sources.repository.dir);
    let next = sources.load_version(&shop, "two").await?;

    let held = &cluster.nodes[2];
    let frozen = faults::freeze(held, Role::Ingress)?;
    let mut waiting = shop.spawn(&["env", "prod", "activate", &next, "-a", app::APP, "--wait"])?;
    let told = Told::by(&mut waiting)?;

    let api = cluster.api(0)?;
    let sentence = wait::until("a sentence that names the node", async || {
        let description = api.environment(app::APP, "prod").await?;
        let sentences: Vec<String> = description.waiting.into_iter().map(|w| w.text).collect();
        sentences
            .iter()
            .find(|text| text.contains(&held.name))
            .cloned()
            .with_context(|| format!("waiting for {sentences:?}"))
    })
    .await?;
    // The command may print its line later than the API shows it, so the ingress stays frozen until
    // then.
    wait::until("the command to name the node", async || {
        let said = told.so_far();
        ensure!(said.contains(&held.name), "it said: {said}");
        Ok(())
    })
    .await?;
    ensure!(
        waiting.try_wait()?.is_none(),
        "the command returned although {sentence}"
    );

    frozen.thaw();
    let status = waiting.wait().await?;
    let returned = Instant::now();
    ensure!(
        status.success(),
        "it ended with {status}: {}",
        told.so_far()
    );

    let load = app::traffic(cluster.ingresses(), 150).start();
    load.more(300).await?;
    let history = load.stop().await?.since(returned);
    ensure!(history.failed() == 0, "{history}");
    ensure!(
        app::answers_of(&history, "one") == 0,
        "the old release answered: {history}"
    );
    cluster.end()
}
