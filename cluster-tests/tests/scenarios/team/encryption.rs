//! The log is encrypted with the cluster key, which a systemd credential can protect.

use std::fs;

use anyhow::{Result, ensure};
use fleet_cluster_tests::cluster::Cluster;
use fleet_cluster_tests::programs;
use fleet_cluster_tests::wait;

const VALUE: &str = "plain-text-of-a-variable";

#[tokio::test(flavor = "multi_thread")]
async fn the_log_needs_the_key_and_the_key_needs_its_credential() -> Result<()> {
    let mut cluster = Cluster::start(1).await?;
    let (cli, credentials) = (cluster.cli.clone(), cluster.path().join("credentials"));
    fs::create_dir(&credentials)?;
    let credential = credentials.join("cluster-key");
    for line in [
        "apps create shop",
        &format!("env set KEY={VALUE}"),
        &format!("cluster key export {}", credential.display()),
    ] {
        cli.line(line).await?;
    }
    let (node, key) = (&mut cluster.nodes[0], fs::read_to_string(&credential)?);
    ensure!(!node.has_in_files(VALUE)? && node.has_in_files(key.trim())?);

    node.stop().await?;
    node.variables
        .push(("CREDENTIALS_DIRECTORY", credentials.into()));
    node.start().await?;
    cli.retry(&["cluster", "key", "rotate"]).await?;
    ensure!(!node.has_in_files(key.trim())?);
    node.stop().await?;
    fs::remove_file(&credential)?;
    node.start().await?;
    wait::until_true("the reason", async || {
        node.last_log_lines()
            .contains("systemd credential cluster-key")
    })
    .await?;
    fs::write(&credential, key)?;
    ensure!(cli.retry(&["env", "get", "KEY"]).await?.stdout.trim() == VALUE);
    cluster.end()
}

#[tokio::test(flavor = "multi_thread")]
async fn an_encrypted_backup_file_needs_its_recovery_key() -> Result<()> {
    let cluster = Cluster::start(1).await?;
    let [file, key, other] =
        ["backup", "key", "other"].map(|it| cluster.path().join(it).display().to_string());
    for path in [&key, &other] {
        programs::run(std::process::Command::new("age-keygen").args(["-o", path]))?;
    }
    for line in [
        "apps create shop",
        &format!("env set KEY={VALUE}"),
        "cluster key rotate",
        &format!("cluster backup {file} --encrypt --recovery-key-file {key}"),
    ] {
        cluster.cli.line(line).await?;
    }
    ensure!(fs::read(&file)?.starts_with(b"age-encryption.org/v1"));
    cluster
        .cli
        .expect_failure(
            1,
            &["cannot decrypt"],
            &["cluster", "restore", &file, "--recovery-key-file", &other],
        )
        .await?;
    let (restored, output) =
        Cluster::restore(file.as_ref(), &["--recovery-key-file", &key]).await?;
    ensure!(
        output
            .to_string()
            .contains("lacks the last cluster key of the backup"),
        "{output}"
    );
    ensure!(restored.cli.line("env get KEY").await? == VALUE);
    restored.end()?;
    cluster.end()
}
