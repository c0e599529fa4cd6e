//! Refused commands: their exit codes and the advice in their errors.

use anyhow::Result;
use fleet_cluster_tests::app::{self, Shop};
use fleet_cluster_tests::cli::{NOT_FOUND, REFUSED, USAGE};
use fleet_cluster_tests::cluster::Cluster;

#[tokio::test(flavor = "multi_thread")]
async fn every_refusal_gives_advice() -> Result<()> {
    let cluster = Cluster::start(1).await?;
    let mut sources = Shop::create(cluster.path())?;
    let active = app::go_live(&cluster.cli, &mut sources, "one").await?;
    let shop = cluster.cli.in_dir(&sources.repository.dir);
    let idle = sources.commit_version("two")?;
    app::create_release(&shop, &idle).await?;

    // An unknown name: the error suggests the closest one.
    shop.expect_failure(NOT_FOUND, &["shop"], &["env", "list", "-a", "shp"])
        .await?;
    shop.expect_failure(
        NOT_FOUND,
        &["prod"],
        &["env", "describe", "prdo", "-a", "shop"],
    )
    .await?;
    shop.expect_failure(NOT_FOUND, &["0123456"], &["env", "prod", "load", "0123456"])
        .await?;

    // Activating a release that is not loaded: the error shows the command that loads it.
    let load = format!("env prod load {idle}");
    shop.expect_failure(
        REFUSED,
        &[&idle, &load],
        &["env", "prod", "activate", &idle],
    )
    .await?;

    // Destroying the active release: the error does not suggest taking the app offline.
    shop.expect_failure(
        REFUSED,
        &[&active, "activate another release first"],
        &["release", "destroy", &active],
    )
    .await?;

    // Unloading the active release of a protected environment: the error shows the command that
    // removes the protection.
    shop.ok(&["env", "prod", "protected", "ON"]).await?;
    let unprotect = "env protected prod OFF";
    shop.expect_failure(REFUSED, &[unprotect], &["env", "prod", "unload", &active])
        .await?;
    shop.expect_failure(REFUSED, &[unprotect], &["env", "prod", "deactivate"])
        .await?;
    shop.ok(&["env", "prod", "protected", "OFF"]).await?;

    // A name that matches two loaded releases of one commit: the error lists both.
    shop.ok(&["env", "set", "COLOUR=blue", "-a", "shop"])
        .await?;
    app::load(&shop, &active).await?;
    let second = format!("{active}-2");
    shop.expect_failure(
        REFUSED,
        &[&active, &second],
        &["env", "prod", "activate", &active],
    )
    .await?;
    app::activate(&shop, &second).await?;

    // A prefix that matches two builds: the error lists both.
    let (one, two, prefix) = commits_with_common_prefix(&mut sources)?;
    app::create_release(&shop, &one).await?;
    app::create_release(&shop, &two).await?;
    shop.expect_failure(REFUSED, &[&one, &two], &["env", "prod", "load", &prefix])
        .await?;

    // A missing positional argument is an error. It does not select the default environment.
    shop.expect_failure(USAGE, &[], &["env", "load", &idle])
        .await?;
    cluster.end()
}

/// Commits until two hashes start with the same two digits. Returns both and their common prefix.
fn commits_with_common_prefix(sources: &mut Shop) -> Result<(String, String, String)> {
    let mut seen: Vec<String> = Vec::new();
    loop {
        let name = sources.commit_version(&format!("try{}", seen.len()))?;
        if let Some(similar) = seen.iter().find(|other| other[..2] == name[..2]) {
            let length = name
                .bytes()
                .zip(similar.bytes())
                .take_while(|(a, b)| a == b)
                .count();
            return Ok((similar.clone(), name.clone(), name[..length].to_owned()));
        }
        seen.push(name);
    }
}
