//! The everyday commands for releases, with the output that the user sees.

use std::path::Path;

use anyhow::{Result, ensure};
use fleet_cluster_tests::app::{self, Shop};
use fleet_cluster_tests::cli::{Cli, REFUSED};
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
    let first = deploy_with_json(&cli).await?;
    let first = format!("{first} ({first_name})");

    let live = format!("release {first} is live in prod");
    let expected_error = [
        "exits at once because FAIL is set",
        "FAIL are dropped",
        &live,
    ];
    // `-p` deploys the change at once. Without it, a change is pending until the next deploy.
    cli.expect_failure(1, &expected_error, &["env", "set", "FAIL=exit", "-p"])
        .await?;
    leaves_a_change_pending(&cli, cluster.path()).await?;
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
        "  www: 1 of 1 healthy, GET / answers 200".to_owned(),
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
    ensure!(rollback.stderr.contains("changes of A;"), "{rollback}");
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
    lists_the_releases_of(&cli, &first_name).await?;

    cli.ok(&["apps", "delete", app::APP, "--no-confirm"])
        .await?;
    cli.ok(&["apps", "create", app::APP]).await?;
    cluster.end()
}

/// Returns the id of the release.
async fn deploy_with_json(cli: &Cli) -> Result<String> {
    let deployed = cli.json(&["deploy"]).await?;
    let url = deployed["promotion"]["url"].as_str().unwrap_or_default();
    ensure!(url.contains(&app::host("www")), "{deployed}");
    Ok(deployed["release_id"].as_str().unwrap_or_default().into())
}

/// The build `name` has four releases, of which three were promoted.
async fn lists_the_releases_of(cli: &Cli, name: &str) -> Result<()> {
    let ambiguous = ["could mean 4 releases"];
    cli.expect_failure(REFUSED, &ambiguous, &["releases", "info", name])
        .await?;
    let events = cli.ok(&["events", "--release", name, "-o", "json"]).await?;
    let promotions = events.stdout.matches("\"deploy.started\"").count();
    ensure!(promotions == 3 && events.stderr.is_empty(), "{events}");
    for list in ["releases", "events", "why"] {
        let output = cli.ok(&[list, "--limit", "2"]).await?;
        ensure!(output.stderr.contains("only the latest 2"), "{output}");
    }
    Ok(())
}

/// Sets `A=1` from a `.env` file that also has a variable of fleet.
async fn leaves_a_change_pending(cli: &Cli, directory: &Path) -> Result<()> {
    let file = directory.join(".env");
    std::fs::write(&file, "A=1\nPORT=3000\n")?;
    let set = cli.with_stdin(&file).ok(&["env", "set"]).await?;
    ensure!(set.stdout.starts_with("Setting A... OK"), "{set}");
    for note in ["PORT was skipped", "not live yet"] {
        ensure!(set.stderr.contains(note), "{set}");
    }
    for words in [
        &["exec", "www", "true"][..],
        &["run", "www", "true"],
        &["restart", "--wait"],
    ] {
        let output = cli.ok(words).await?;
        ensure!(output.stderr.contains("of A are pending"), "{output}");
    }
    Ok(())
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
        // The old release does not have the variable.
        let is_silent = output.stderr.is_empty() || words.contains(&old.as_str());
        ensure!(output.stdout == expected && is_silent, "{output}");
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
