//! The everyday commands for releases, with the output that the user sees.

use anyhow::{Result, ensure};
use fleet_cluster_tests::app::{self, Shop};
use fleet_cluster_tests::cli::REFUSED;
use fleet_cluster_tests::cluster::Cluster;
use fleet_cluster_tests::terminal::Terminal;

const MANIFEST: &str = "\
environment: ['*']
services:
  www:
    command: [/usr/bin/python3, -I, -B, shop.py]
    port: 8000
    health: /health
    scale: 1
";

#[tokio::test(flavor = "multi_thread")]
async fn deploy_rollback_and_delete_work_after_a_failed_variable_change() -> Result<()> {
    let cluster = Cluster::start(1).await?;
    let mut sources = Shop::create(cluster.path())?;
    sources.repository.write("fleet.yml", MANIFEST)?;
    let cli = cluster.cli.in_dir(&sources.repository.dir);
    cli.ok(&["apps", "create", app::APP]).await?;
    // After a deploy, fleet watches the new release for 4 s and rolls back if it fails.
    cli.ok(&["env", "guard", "prod", "4"]).await?;
    let first_name = sources.commit_version("one")?;
    let first = cli.ok(&["deploy", "--id"]).await?.stdout;
    let first = format!("{} ({first_name})", first.trim());

    let live = format!("release {first} is live in prod");
    let expected_error = ["exits at once because FAIL is set", &live];
    // `-p` deploys the change at once. Without it, a change is pending until the next deploy.
    cli.expect_failure(1, &expected_error, &["env", "set", "FAIL=exit", "-p"])
        .await?;
    cli.ok(&["env", "set", "A=1"]).await?;
    let variables = cli.ok(&["env"]).await?;
    ensure!(variables.stdout == "A=1\n", "{variables}");
    ensure!(
        variables.stderr.contains("changes of A are pending"),
        "{variables}"
    );
    let mut terminal = Terminal::spawn(cli.command(&["env"])?, 24, 80)?;
    terminal.expect("# pending: A=1").await?;

    let name = sources.commit_version("two")?;
    let deploy_output = cli.ok(&["deploy"]).await?;
    let port = cluster.ingresses()[0].port();
    let lines: Vec<_> = deploy_output.stdout.lines().collect();
    let expected = [
        "Building...".to_owned(),
        "Build: B".to_owned(),
        "Release: R".to_owned(),
        format!("({name}) in shop/prod, replacing {first}, changing A..."),
        "  www: 1 of 1 healthy".to_owned(),
        "Checking the new release for 4 s....".to_owned(),
        format!("URL: http://{}:{port}/", app::host("www")),
        "OK".to_owned(),
    ];
    let matches = lines
        .iter()
        .zip(&expected)
        .all(|(line, part)| line.contains(part));
    ensure!(lines.len() == expected.len() && matches, "{deploy_output}");
    ensure!(deploy_output.stderr.is_empty(), "{deploy_output}");

    let rollback = cli.ok(&["releases", "rollback"]).await?;
    ensure!(!rollback.stdout.contains("Checking"), "{rollback}");
    let releases = cli.ok(&["releases", "-o", "wide"]).await?;
    let rows: Vec<_> = releases.stdout.lines().skip(1).collect();
    let description = format!("rollback to {first}");
    for (row, words) in [
        (0, "active"),
        (0, &description),
        (0, "since"),
        (1, "reverted"),
        (1, &name),
        (3, "failed"),
    ] {
        ensure!(
            rows[row].contains(words),
            "no {words:?} in row {row}: {releases}"
        );
    }
    cli.expect_failure(
        REFUSED,
        &["could mean 4 releases"],
        &["releases", "info", &first_name],
    )
    .await?;

    cli.ok(&["apps", "delete", app::APP, "--no-confirm"])
        .await?;
    cli.ok(&["apps", "create", app::APP]).await?;
    cluster.end()
}

#[tokio::test(flavor = "multi_thread")]
async fn activate_is_accepted_while_the_release_is_still_loading() -> Result<()> {
    let cluster = Cluster::start(1).await?;
    let mut sources = Shop::create(cluster.path())?;
    let old = app::go_live(&cluster.cli, &mut sources, "one").await?;
    let cli = cluster.cli.in_dir(&sources.repository.dir);
    let new = sources.commit_version("two")?;
    app::create_release(&cli, &new).await?;
    cli.ok(&["env", "set", "SLOW_START_MS=3000"]).await?;
    let loading = format!("Release {new} is now being loaded into environment prod\n");
    let activating = |name| format!("Release {name} is now being activated for environment prod\n");
    for (words, expected) in [
        (["env", "prod", "load", &new], loading),
        (["env", "prod", "activate", &new], activating(&new)),
        (["env", "activate", "prod", &old], activating(&old)),
        (["env", "prod", "activate", &new], activating(&new)),
    ] {
        let output = cli.ok(&words).await?;
        ensure!(
            output.stdout == expected && output.stderr.is_empty(),
            "{output}"
        );
    }
    for verb in ["load", "activate", "activate"] {
        cli.ok(&["env", "prod", verb, &new, "--wait"]).await?;
    }
    let description = cluster.api(0)?.environment(app::APP, "prod").await?;
    let active = &description.releases[0];
    ensure!(
        active.active && active.name == new && active.frontends == 3,
        "{description:?}"
    );

    let unload = ["env", "prod", "unload", "active"];
    let mut terminal = Terminal::spawn(cli.command(&unload)?, 24, 80)?;
    terminal.expect("takes shop/prod offline").await?;
    terminal.expect("Type the name of the environment").await?;
    drop(terminal);
    let unload_output = cli.ok(&unload).await?;
    ensure!(
        unload_output.stderr.starts_with("warning: release R"),
        "{unload_output}"
    );
    cluster.end()
}
