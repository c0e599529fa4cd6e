//! A node is cut off, and its service keeps writing while its volume is restored on another node.
//! When it returns, those writes are kept, and fleet reports their true period.

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use fleet_cluster_tests::cli::Cli;
use fleet_cluster_tests::cluster::Cluster;
use fleet_cluster_tests::netns::{Fault, Lan};
use fleet_cluster_tests::repository::Repository;
use fleet_cluster_tests::wait;

/// The service appends the time to a file, in the format of `-o json`.
const MANIFEST: &str = r#"
services:
  web:
    command: while :; do date -u +%FT%T.%3NZ >> $FLEET_MOUNT_DATA/log; sleep 0.2; done
    scale: 1
    singleton: false
    volumes: [/data]
"#;

const DEADLINE: Duration = Duration::from_secs(120);

#[tokio::test(flavor = "multi_thread")]
async fn writes_after_a_restore_elsewhere_are_kept_and_reported() -> Result<()> {
    if !Lan::available() {
        return Ok(());
    }
    let cluster = Cluster::start_in_namespaces(3).await?;
    let repository = Repository::create(&cluster.path().join("notes"))?;
    repository.write("fleet.yml", MANIFEST)?;
    let cli = cluster.cli.in_dir(&repository.dir);
    cli.ok(&["apps", "create", "notes"]).await?;
    cli.ok(&["env", "guard", "prod", "0"]).await?;
    cli.ok(&["deploy", "--wait"]).await?;
    cli.ok(&["snapshot", "create"]).await?;
    let (volume, old_log) = (cli.json(&["volumes"]).await?[0].clone(), log(&cli).await?);
    let id = volume["id"].to_string();
    let victim = cluster.index_of(volume["node"].as_str().context("no node")?)?;
    let others: Vec<usize> = (0..3).filter(|index| *index != victim).collect();
    let cli = cluster.cli_to(&others).in_dir(&repository.dir);

    let fault = Fault::partition(cluster.lan()?, &cluster.nodes, [&[victim], &others])?;
    let described = wait_for(&cli, &["env", "describe", "prod"], "may be rebooting").await?;
    let advice = described + &cli.ok(&["status"]).await?.stdout;
    ensure!(
        !advice.contains("--lost") && !advice.contains("destroy"),
        "{advice}"
    );
    let restored = cli.ok(&["snapshot", "restore", "--lost", "--no-confirm"]);
    let restored = restored.await?;
    ensure!(restored.stderr.contains("off first"), "{restored}");
    wait_for(&cli, &["env", "describe", "prod"], "may still accept more").await?;
    let kept = cli.json(&["kept"]).await?[0].clone();
    ensure!(
        kept["until"].is_null() && kept["writes_until"].is_null(),
        "{kept}"
    );
    wait::until_true("a write after the restore", async || {
        last_line(&old_log).is_ok_and(|time| Some(&*time) > kept["since"].as_str())
    })
    .await?;

    fault.heal(cluster.lan()?).await?;
    let kept = wait::until_within("the end of the writes", DEADLINE, async || {
        let kept = cli.json(&["kept"]).await?[0].clone();
        ensure!(kept["writes_until"].is_string(), "{kept}");
        Ok(kept)
    })
    .await?;
    let (until, last_write) = (kept["writes_until"].as_str(), last_line(&old_log)?);
    // The kernel takes the times of files from a clock that lags by some milliseconds, so compare
    // with the write before the last.
    let lines = std::fs::read_to_string(&old_log)?;
    ensure!(
        until > lines.lines().nth_back(1),
        "{kept} ends before {last_write}"
    );
    ensure!(
        kept["until"].is_string() && kept["size_bytes"].as_u64() > Some(0),
        "{kept}"
    );
    wait_for(&cli, &["status"], &format!("fleet cp --kept {id}")).await?;

    cli.ok(&["kept", "restore", &id]).await?;
    wait::until_within("the service uses the old volume", DEADLINE, async || {
        ensure!(log(&cli).await? == old_log);
        Ok(())
    })
    .await?;
    ensure!(std::fs::read_to_string(&old_log)?.starts_with(&lines));
    cluster.end()
}

/// Returns the path of the file that the service writes.
async fn log(cli: &Cli) -> Result<PathBuf> {
    let path = cli.ok(&["exec", "web", "printenv", "FLEET_MOUNT_DATA"]);
    Ok(Path::new(path.await?.stdout.trim()).join("log"))
}

fn last_line(path: &Path) -> Result<String> {
    let text = std::fs::read_to_string(path)?;
    Ok(text.lines().next_back().context("no line")?.to_owned())
}

async fn wait_for(cli: &Cli, command: &[&str], text: &str) -> Result<String> {
    wait::until_within(text, DEADLINE, async || {
        let output = cli.ok(command).await?.stdout;
        ensure!(output.contains(text), "{output}");
        Ok(output)
    })
    .await
}
