//! A volume keeps its files across deploys and renames, can be destroyed only when it is unused, and
//! is then kept until it is purged.

use std::path::PathBuf;

use anyhow::{Result, ensure};
use fleet_cluster_tests::cli::REFUSED;
use fleet_cluster_tests::cluster::Cluster;
use fleet_cluster_tests::repository::Repository;
use fleet_cluster_tests::terminal::Terminal;
use fleet_cluster_tests::wait;

/// `FLEET_MOUNT_<PATH>` holds the actual location of a mount. Each starting frontend appends the
/// greeting to the file `starts`, so each deploy adds it twice.
const MANIFEST: &str = r#"
configs: [{id: greeting, value: hello}]
services:
  web:
    command: cat $FLEET_MOUNT_ETC_GREETING >> $FLEET_MOUNT_DATA/starts; exec sleep 3600
    scale: {count: 2}
    volumes: [/data]
    configMounts: [{id: greeting, dir: /etc, filename: greeting}]
"#;

#[tokio::test(flavor = "multi_thread")]
async fn a_volume_outlives_deploys_and_is_deleted_on_request() -> Result<()> {
    let cluster = Cluster::start(2).await?;
    let repository = Repository::create(&cluster.path().join("notes"))?;
    repository.write("fleet.yml", MANIFEST)?;
    let cli = cluster.cli.in_dir(&repository.dir);
    cli.ok(&["apps", "create", "notes"]).await?;
    // Turns off the guard period, in which a deploy waits to see whether the new release fails.
    cli.ok(&["env", "guard", "prod", "0"]).await?;
    cli.ok(&["deploy", "--wait"]).await?;
    cli.ok(&["config", "set", "greeting", "--value", "+hi"])
        .await?;
    cli.ok(&["deploy", "--wait"]).await?;
    let read = "cat $FLEET_MOUNT_DATA/starts";
    let starts = cli.ok(&["run", "web", read]).await?.stdout;
    ensure!(starts == "hellohello+hi+hi", "{starts:?}");

    let described = cli.ok(&["env", "describe", "prod"]).await?.stdout;
    ensure!(described.contains("web:/data"), "{described}");
    let destroy = ["volumes", "destroy", "web:/data", "--no-confirm"];
    cli.expect_failure(REFUSED, &["uses volume web:/data"], &destroy)
        .await?;

    // Without an NFS server, a deploy with NFS is refused. With one, the test skips the deploy,
    // which would change the machine's exports.
    let enabled = cli.ok(&["env", "nfs", "prod", "ON"]).await?;
    if enabled.stderr.contains("no node has an NFS server") {
        cli.expect_failure(REFUSED, &["has nfs ON, but no node"], &["deploy", "--wait"])
            .await?;
    }

    let path = cli
        .ok(&["exec", "web", "printenv", "FLEET_MOUNT_DATA"])
        .await?;
    let path = PathBuf::from(path.stdout.trim());
    cli.ok(&["scale", "web=0", "--wait"]).await?;
    ensure!(path.join("starts").exists(), "{path:?} has no files");
    wait::until("the volume is unused", async || cli.ok(&destroy).await).await?;
    let id = cli.json(&["kept"]).await?[0]["id"].to_string();
    cli.ok(&["kept", "restore", &id]).await?;
    ensure!(cli.ok(&["run", "web", read]).await?.stdout == starts);

    wait::until("the volume is unused", async || cli.ok(&destroy).await).await?;
    cli.expect_failure(1, &["not confirmed"], &["kept", "purge", &id])
        .await?;
    cli.ok(&["kept", "purge", &id, "--no-confirm"]).await?;
    wait::until_true("its directory is deleted", async || !path.exists()).await?;
    cluster.wait_for_equal_states(2).await?;
    cluster.end()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_renamed_service_gets_its_files_only_after_the_user_has_decided() -> Result<()> {
    let cluster = Cluster::start(1).await?;
    let repository = Repository::create(&cluster.path().join("notes"))?;
    let name_service = |name: &str| {
        let manifest = MANIFEST.replace("web:", &format!("{name}:"));
        repository.write("fleet.yml", &manifest.replace("count: 2", "count: 1"))
    };
    let cli = cluster.cli.in_dir(&repository.dir);
    let starts = async |service| {
        let output = cli
            .ok(&["exec", service, "sh", "-c", "cat $FLEET_MOUNT_DATA/starts"])
            .await?;
        anyhow::Ok(output.stdout.matches("hello").count())
    };
    let expect_starts = async |service, count| {
        wait::until("the frontend to write", async || {
            ensure!(starts(service).await? == count);
            Ok(())
        })
        .await
    };
    name_service("web")?;
    cli.ok(&["apps", "create", "notes"]).await?;
    cli.ok(&["env", "guard", "prod", "0"]).await?;
    cli.ok(&["deploy", "--wait"]).await?;

    name_service("app")?;
    let ways = ["fleet volumes rename web:/data app:/data", "--start-empty"];
    cli.expect_failure(REFUSED, &ways, &["deploy", "--wait"])
        .await?;
    // The refused build is not pending, so a change of variables keeps the service `web`.
    let active = cli.json(&["releases", "info", "active"]).await?;
    let changed = cli.ok(&["env", "set", "NOTE=1", "--id"]).await?;
    let next = cli
        .json(&["releases", "info", changed.stdout.trim()])
        .await?;
    ensure!(
        next["build"].is_string() && next["build"] == active["build"],
        "{next}"
    );
    let mut terminal = Terminal::spawn(cli.command(&["deploy", "--wait"])?, 30, 200)?;
    terminal.expect("this release removes service web").await?;
    terminal.expect("to continue: ").await?;
    terminal.type_line("yes")?;
    terminal.expect("to start without it: ").await?;
    terminal.type_line("rename")?;
    terminal
        .expect("Renamed volume web:/data to app:/data")
        .await?;
    ensure!(terminal.exit_code().await? == Some(0));
    expect_starts("app", 2).await?;

    let back = cli.ok(&["releases", "rollback", "--wait"]).await?;
    ensure!(back.stderr.contains("web:/data is now app:/data"), "{back}");
    expect_starts("web", 3).await?;

    name_service("site")?;
    cli.ok(&["deploy", "--wait", "--start-empty"]).await?;
    expect_starts("site", 1).await?;
    cli.ok(&["volumes", "rename", "app:/data", "site:/data", "--replace"])
        .await?;
    expect_starts("site", 4).await?;
    cluster.end()
}
