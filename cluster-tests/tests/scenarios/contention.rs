//! Two concurrent activations in one environment: one succeeds, and the other is refused with the
//! reason.

use anyhow::{Result, ensure};
use fleet_cluster_tests::app::{self, Shop};
use fleet_cluster_tests::cli::REFUSED;
use fleet_cluster_tests::cluster::Cluster;

#[tokio::test(flavor = "multi_thread")]
async fn one_activation_succeeds_and_the_other_is_refused() -> Result<()> {
    let cluster = Cluster::start(3).await?;
    let mut shop = Shop::deploy(&cluster, "zero").await?;
    let cli = cluster.cli.in_dir(&shop.repository.dir);
    let mut names = Vec::new();
    for label in ["one", "two"] {
        names.push(shop.load_version(&cli, label).await?);
    }
    // The new release must first start as many frontends as the active one has. With four, the
    // first rollout is still running when the second command arrives.
    app::scale(&cli, 4).await?;

    // The commands use different nodes, so only the leader can order them.
    let (left, right) = (cluster.cli_to(&[0]), cluster.cli_to(&[1]));
    let one = [
        "env",
        "prod",
        "activate",
        &names[0],
        "-a",
        app::APP,
        "--wait",
    ];
    let two = [
        "env",
        "prod",
        "activate",
        &names[1],
        "-a",
        app::APP,
        "--wait",
    ];
    let (first, second) = tokio::try_join!(left.run(&one), right.run(&two))?;
    let (winner, loser, active) = match (first.code, second.code) {
        (0, _) => (&first, &second, "one"),
        _ => (&second, &first, "two"),
    };
    ensure!(winner.code == 0, "both failed: {first}\n{second}");
    ensure!(loser.code == REFUSED, "expected exit code 3: {loser}");
    let winning_release = if active == "one" {
        &names[0]
    } else {
        &names[1]
    };
    ensure!(
        loser.stderr.contains(winning_release.as_str()),
        "the winner {winning_release} is not named: {loser}"
    );
    for ingress in cluster.ingresses() {
        app::expect_version(ingress, active).await?;
    }
    cluster.end()
}
