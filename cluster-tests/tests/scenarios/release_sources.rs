//! A release can be created from a commit, a directory or an archive. A release that is not loaded
//! can be destroyed.

use std::process::Command;

use anyhow::{Result, ensure};
use fleet_cluster_tests::app::{self, Shop};
use fleet_cluster_tests::cluster::Cluster;

#[tokio::test(flavor = "multi_thread")]
async fn commits_directories_and_archives_become_releases() -> Result<()> {
    let cluster = Cluster::start(1).await?;
    let mut sources = Shop::create(cluster.path())?;
    let commit = sources.commit_version("one")?;
    let cli = cluster.cli.in_dir(&sources.repository.dir);
    cli.ok(&["apps", "create", app::APP]).await?;

    app::create_release(&cli, "HEAD").await?;
    let list_output = cli.ok(&["release", "list", "-a", app::APP]).await?.stdout;
    let row = list_output.lines().find(|line| line.starts_with(&commit));
    ensure!(
        row.is_some_and(|row| row.contains("AVAILABLE")),
        "{list_output}"
    );
    ensure!(
        row.is_some_and(|row| row.contains("Version one")),
        "{list_output}"
    );

    let other = cluster.path().join("elsewhere");
    std::fs::create_dir(&other)?;
    for name in ["shop.py", "VERSION", "fleet.yml"] {
        std::fs::copy(sources.repository.dir.join(name), other.join(name))?;
    }
    std::fs::write(other.join("VERSION"), "from-a-directory\n")?;
    app::create_release(&cli, &other.to_string_lossy()).await?;

    std::fs::write(other.join("VERSION"), "from-an-archive\n")?;
    let archive = cluster.path().join("app.tar.gz");
    let tar = Command::new("tar")
        .arg("-C")
        .arg(&other)
        .arg("-czf")
        .arg(&archive)
        .arg(".")
        .status()?;
    ensure!(tar.success(), "tar ended with {tar}");
    app::create_release(&cli, &archive.to_string_lossy()).await?;

    let output = cli
        .ok(&["release", "list", "-a", app::APP, "-o", "json"])
        .await?;
    let available = output.stdout.matches("AVAILABLE").count();
    ensure!(available == 3, "three releases expected: {output}");

    cli.ok(&["release", "destroy", &commit, "-a", app::APP])
        .await?;
    let list_output = cli.ok(&["release", "list", "-a", app::APP]).await?.stdout;
    ensure!(!list_output.contains(&commit), "{list_output}");
    cluster.end()
}
