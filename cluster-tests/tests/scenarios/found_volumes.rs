//! Intact volumes are used again after a restore on the same machine, and after a recovery and a new
//! join. Data that the backup does not know is kept, and can be brought back.

use anyhow::{Context as _, Result, ensure};
use fleet_cluster_tests::api::Credentials;
use fleet_cluster_tests::cli::Cli;
use fleet_cluster_tests::cluster::Cluster;
use fleet_cluster_tests::repository::Repository;
use fleet_cluster_tests::{faults, wait};

const MANIFEST: &str = "
services:
  web: {command: exec sleep 3600, scale: 1, singleton: false, volumes: [/data]}
";

const LEAVE: [&str; 4] = ["node", "leave", "--force", "--no-confirm"];

async fn deploy(cluster: &Cluster) -> Result<()> {
    let repository = Repository::create(&cluster.path().join("notes"))?;
    repository.write("fleet.yml", MANIFEST)?;
    let cli = cluster.cli.in_dir(&repository.dir);
    cli.ok(&["apps", "create", "notes"]).await?;
    cli.ok(&["env", "guard", "prod", "0"]).await?;
    cli.ok(&["deploy", "--wait"]).await.map(drop)
}

/// Waits until the file in the volume has `expected`, and then appends `more` as the app's user.
async fn expect_and_append(cli: &Cli, expected: &str, more: &str) -> Result<()> {
    let read = "touch $FLEET_MOUNT_DATA/notes && cat $FLEET_MOUNT_DATA/notes";
    wait::until("the volume to have its notes", async || {
        let notes = cli.ok(&["exec", "web", "sh", "-c", read]).await?.stdout;
        ensure!(notes == expected, "{notes:?}");
        Ok(())
    })
    .await?;
    let append = format!("printf {more} >> $FLEET_MOUNT_DATA/notes; sync $FLEET_MOUNT_DATA/notes");
    cli.ok(&["exec", "web", "sh", "-c", &append])
        .await
        .map(drop)
}

/// Makes the only node forget its cluster, and restores `backup` on it.
async fn restore_in_place(cluster: &mut Cluster, backup: &str) -> Result<()> {
    let local = cluster.cli_on(&cluster.nodes[0]);
    let left = local.ok(&LEAVE).await?;
    ensure!(left.to_string().contains("are used again"), "{left}");
    let report = local.json(&["cluster", "restore", backup]).await?;
    let field = |name: &str| report[name].as_str().unwrap_or_default().to_owned();
    cluster.credentials = Credentials {
        ca_fingerprint: field("ca_fingerprint"),
        operator_token: field("operator_token"),
    };
    cluster.update_cli_addresses();
    Ok(())
}

/// Waits until the directories of the first node have this many labels, which are written in the
/// background.
async fn wait_for_labels(cluster: &Cluster, count: usize) -> Result<()> {
    wait::until("the labels", async || {
        let mut labels = 0;
        for root in cluster.nodes[0].dir.join("volumes").read_dir()? {
            let volumes = root?.path().read_dir()?.flatten();
            labels += volumes
                .filter(|it| it.path().join("label").exists())
                .count();
        }
        ensure!(labels == count, "{labels} labels");
        Ok(())
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_on_the_same_machine_uses_the_volumes_or_keeps_them() -> Result<()> {
    let mut cluster = Cluster::start(1).await?;
    deploy(&cluster).await?;
    let backup = cluster.path().join("backup").to_string_lossy().into_owned();
    cluster
        .cli
        .ok(&["cluster", "backup", &backup, "--with-artefacts"])
        .await?;
    expect_and_append(&cluster.cli, "", "a").await?;
    restore_in_place(&mut cluster, &backup).await?;
    expect_and_append(&cluster.cli, "a", "b").await?;

    // The volume that the backup names is replaced by one that it does not know.
    cluster
        .cli
        .ok(&["snapshot", "create", "prod", "--name", "s"])
        .await?;
    cluster
        .cli
        .ok(&["snapshot", "restore", "s", "--no-confirm"])
        .await?;
    expect_and_append(&cluster.cli, "ab", "c").await?;
    wait_for_labels(&cluster, 2).await?;
    restore_in_place(&mut cluster, &backup).await?;
    let id = wait::until("status to report the newest data", async || {
        let status = cluster.cli.run(&["status"]).await?.stdout;
        ensure!(
            status.contains("was destroyed, replaced or moved"),
            "{status}"
        );
        let line = status.lines().find(|line| line.contains("may be newer"));
        let (_, id) = line
            .and_then(|it| it.split_once("fleet kept restore "))
            .context(status.clone())?;
        Ok(id
            .split(|c: char| !c.is_ascii_digit())
            .next()
            .unwrap_or_default()
            .to_owned())
    })
    .await?;
    cluster
        .cli
        .ok(&["kept", "restore", &id, "--no-confirm"])
        .await?;
    expect_and_append(&cluster.cli, "abc", "d").await?;
    cluster.end()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long"]
async fn a_node_that_a_recovery_has_removed_brings_its_volume_back() -> Result<()> {
    let mut cluster = Cluster::start(3).await?;
    deploy(&cluster).await?;
    expect_and_append(&cluster.cli, "", "a").await?;
    let volumes = cluster.cli.json(&["volumes"]).await?;
    let owner = cluster.index_of(volumes[0]["node"].as_str().context("no node")?)?;
    let (survivor, other) = ((owner + 1) % 3, (owner + 2) % 3);
    cluster.wait_for_equal_states(3).await?;
    for lost in [owner, other] {
        faults::power_off(&cluster.nodes[lost]).await?;
    }
    let recover = ["cluster", "recover", "--from", "this-node", "--no-confirm"];
    let recovered = cluster
        .cli_on(&cluster.nodes[survivor])
        .ok(&recover)
        .await?;
    ensure!(recovered.stdout.contains("are used again"), "{recovered}");

    let cli = cluster.cli_to(&[survivor]);
    cluster.nodes[owner].start().await?;
    let local = cluster.cli_on(&cluster.nodes[owner]);
    local.ok(&LEAVE).await?;
    let token = cli.retry(&["node", "token", "create"]).await?.stdout;
    let address = cluster.nodes[survivor].api().to_string();
    local
        .retry(&["node", "join", &address, "--token", token.trim()])
        .await?;

    expect_and_append(&cli, "a", "b").await?;
    cluster.end()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long"]
async fn a_node_that_joins_again_brings_the_last_copies_of_builds_and_snapshots() -> Result<()> {
    let old = Cluster::start(1).await?;
    deploy(&old).await?;
    expect_and_append(&old.cli, "", "a").await?;
    old.cli.line("snapshot create prod --name s").await?;
    expect_and_append(&old.cli, "a", "b").await?;
    let backup = old.path().join("backup");
    old.cli
        .ok(&["cluster", "backup", &backup.to_string_lossy()])
        .await?;
    let (new, _) = Cluster::restore(&backup, &["--name", "new"]).await?;

    let local = old.cli_on(&old.nodes[0]);
    let left = local.ok(&LEAVE).await?;
    ensure!(left.to_string().contains("deletes those that"), "{left}");
    let (address, token) = (new.nodes[0].api().to_string(), new.token(&[]).await?);
    local
        .retry(&["node", "join", &address, "--token", &token])
        .await?;
    expect_and_append(&new.cli, "ab", "c").await?;
    new.cli
        .retry(&["snapshot", "restore", "s", "--no-confirm"])
        .await?;
    expect_and_append(&new.cli, "a", "d").await?;
    old.end()?;
    new.end()
}
