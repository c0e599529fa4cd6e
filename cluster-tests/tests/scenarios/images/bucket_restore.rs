//! After the loss of every node and the registry, one command brings back an app in containers with
//! its database, its volume, its variables and its certificate.

use anyhow::{Result, ensure};
use fleet_cluster_tests::cli::Cli;
use fleet_cluster_tests::cluster::Cluster;
use fleet_cluster_tests::images::{self, DEADLINE, Project, Registry};
use fleet_cluster_tests::s3::S3Server;
use fleet_cluster_tests::wait;

use super::{BUSYBOX, isolated};
use crate::bucket_restore::backup::Backup;
use crate::certificates::client::Client;
use crate::certificates::material::{Files, KeyedCertificate};

const MANIFEST: &str = "
environment: [GREETING]
resources:
  main:
    type: postgres
    options: {version: 15}
services:
  web:
    build: .
    port: 8080
    resources: [main]
    volumes: [/www/uploads]
    scale: {count: 1}
";

const ROWS: &str = "create table notes as select generate_series(1, 1000) n;";

#[test]
#[ignore = "long"]
fn a_cluster_comes_back_from_its_bucket_alone() -> Result<()> {
    if images::check_machine().is_ok() {
        images::base_image("postgres")?;
    }
    isolated(BUSYBOX, async {
        let Some(s3) = S3Server::start().await? else {
            return Ok(());
        };
        let old = Cluster::start(3).await?;
        let (host, certificate) = deploy(&old).await?;
        let backup = Backup::set_up(&old, s3).await?;
        let directories = old.dirs();
        old.end()?;
        ensure!(directories.iter().all(|directory| !directory.exists()));

        let new = Cluster::start_unjoined().await?;
        let restored = backup.with_keys(&new.cli).ok(&backup.restore(&[])).await?;
        for data in ["database main of hello/prod", "volume web:/www/uploads"] {
            let row = restored.stdout.lines().rfind(|line| line.starts_with(data));
            let is_loaded = row.is_some_and(|row| row.contains(" ago ") && row.ends_with("LOADED"));
            ensure!(is_loaded, "{restored}");
        }
        let cli = new.cli.with_env("FLEET_APP", "hello");
        ensure!(
            sql(&new, &cli, "select sum(n) from notes;")
                .await?
                .contains("500500")
        );
        ensure!(
            cli.run(&["exec", "web", "true"]).await?.code != 0,
            "the app runs"
        );

        cli.ok(&["cluster", "resume"]).await?;
        let client = Client::trusting_pem(&[&certificate.pem])?;
        wait::until_within("the file over HTTPS", DEADLINE, async || {
            let response = client
                .get(new.nodes[0].https(), &host, "/uploads/file")
                .await?;
            ensure!(response == (200, "kept\n".to_owned()), "{response:?}");
            Ok(())
        })
        .await?;
        ensure!(cli.ok(&["exec", "web", "echo $GREETING"]).await?.stdout == "hi\n");
        cli.retry(&["cluster", "status", "--check"]).await?;
        new.end()
    })
}

/// Returns the host name and the certificate of the app. The registry stops at the end.
async fn deploy(cluster: &Cluster) -> Result<(String, KeyedCertificate)> {
    let registry = Registry::start_mirror(cluster, BUSYBOX).await?;
    registry.add_base("postgres:15")?;
    let app = Project::example(cluster, "hello").await?;
    app.write("fleet.yml", MANIFEST)?;
    app.cli.ok(&["env", "set", "GREETING=hi"]).await?;
    app.deploy().await?;
    sql(cluster, &app.cli, ROWS).await?;
    app.cli
        .ok(&["exec", "web", "echo kept > /www/uploads/file"])
        .await?;
    let host = app.host("web");
    let certificate = KeyedCertificate::server(&[&host])?;
    let files = Files::in_dir(cluster.path().join("pem"))?;
    let paths = files.write(&certificate.pem, "", &certificate.key)?;
    app.cli.ok(&paths.add_command("own", &[])).await?;
    app.cli.ok(&["env", "cert", "prod", "own"]).await?;
    Ok((host, certificate))
}

async fn sql(cluster: &Cluster, cli: &Cli, statement: &str) -> Result<String> {
    let file = cluster.path().join("statement.sql");
    std::fs::write(&file, statement)?;
    let cli = cli.with_stdin(&file);
    Ok(cli.ok(&["resources", "console", "main"]).await?.stdout)
}
