//! An app with PostgreSQL and Redis is deployed, migrated, cloned and rolled back.

use anyhow::{Result, ensure};
use fleet_cluster_tests::cli::{Cli, REFUSED};
use fleet_cluster_tests::cluster::Cluster;
use fleet_cluster_tests::images::{Framework, Project};

use super::isolated_with_databases;

const CLONE: [&str; 5] = ["env", "create", "qa", "--source-environment", "prod"];

#[test]
#[ignore = "long"]
fn django() -> Result<()> {
    exercise(Framework::DJANGO)
}

#[test]
#[ignore = "long"]
fn laravel() -> Result<()> {
    exercise(Framework::LARAVEL)
}

#[test]
#[ignore = "long"]
fn rails() -> Result<()> {
    exercise(Framework::RAILS)
}

fn exercise(framework: Framework) -> Result<()> {
    isolated_with_databases(framework, async {
        let cluster = Cluster::start(1).await?;
        let app = framework.deploy(&cluster).await?;
        let (cli, name) = (&app.cli, framework.name);
        let [prod, qa] = ["prod", "qa"].map(|env| framework.site(cluster.nodes[0].http(), env));
        prod.post("/notes", "it's naïve").await?;
        prod.post("/notes", "ann@example.org").await?;
        prod.post("/visits", "").await?;
        cli.ok(&["env", "set", "GREETING=ahoy", "--promote"])
            .await?;

        // Cloning runs these SQL scripts on the copied data, in the order of their names. The
        // result would differ if `20-mark` ran first or twice.
        let scrub = "UPDATE notes SET text = 'nobody' WHERE text LIKE '%@%';";
        let mark = "\u{feff}-- Saved on Windows\r\n\
                    INSERT INTO notes (text) VALUES ('@{{environment}} {{ base_url }}');\r\n";
        add_script(&app, "20-mark", mark).await?;
        add_script(&app, "10-scrub", scrub).await?;
        a_failing_script_leaves_no_data(&app).await?;

        cli.ok(&CLONE).await?;
        cli.ok(&["releases", "promote", "-e", "qa"]).await?;
        let cloned = format!("it's naïve\nnobody\n@qa {}", qa.url());
        qa.expect("/", &format!("ahoy from {name}")).await?;
        qa.expect("/notes", &cloned).await?;
        qa.expect("/visits", "1").await?;
        ensure!(
            snapshots(cli).await?.is_empty(),
            "the clone left its snapshot"
        );

        qa.post("/notes", "only in qa").await?;
        qa.post("/visits", "").await?;
        prod.post("/notes", "before the rollback").await?;
        cli.ok(&["releases", "rollback"]).await?;
        prod.expect("/", &format!("hello from {name}")).await?;
        prod.expect("/notes", "it's naïve\nann@example.org\nbefore the rollback")
            .await?;
        prod.expect("/visits", "1").await?;

        // Destroying an environment takes a final snapshot, from which it can be created again.
        cli.ok(&["env", "destroy", "qa", "--no-confirm", "--wait"])
            .await?;
        let remaining_snapshots = snapshots(cli).await?;
        ensure!(remaining_snapshots.len() == 1, "{remaining_snapshots:?}");
        cli.ok(&[
            "env",
            "create",
            "qa",
            "--snapshot",
            &remaining_snapshots[0],
            "--no-sql-scripts",
        ])
        .await?;
        let dump = cli.ok(&["database", "dump", "qa"]).await?.stdout;
        ensure!(
            dump.contains("only in qa") && dump.matches("@qa").count() == 1,
            "{dump}"
        );
        cluster.end()
    })
}

async fn a_failing_script_leaves_no_data(app: &Project) -> Result<()> {
    let cli = &app.cli;
    add_script(app, "05-typo", "DELETE FROM nodes;").await?;
    let error = ["05-typo", "relation \"nodes\" does not exist"];
    cli.expect_failure(1, &error, &CLONE).await?;
    let qa = cli.json(&["env", "describe", "qa"]).await?;
    ensure!(
        qa["status"] == "FAILED" && qa["resources"] == serde_json::json!([]),
        "{qa}"
    );
    let promote = ["releases", "promote", "-e", "qa"];
    cli.expect_failure(REFUSED, &["could not be created"], &promote)
        .await?;
    cli.ok(&["config", "sql", "remove", "05-typo"])
        .await
        .map(drop)
}

async fn add_script(app: &Project, name: &str, sql: &str) -> Result<()> {
    app.write("script.sql", sql)?;
    app.cli
        .ok(&["config", "sql", "add", name, "script.sql"])
        .await
        .map(drop)
}

/// Returns the names of the snapshots, except the daily ones, which the schedule may create during
/// the test.
async fn snapshots(cli: &Cli) -> Result<Vec<String>> {
    let list = cli.json(&["snapshot", "list"]).await?;
    let all = list.as_array().into_iter().flatten();
    let requested = all.filter(|snapshot| snapshot["type"] != "AUTOMATED");
    Ok(requested
        .filter_map(|s| s["name"].as_str().map(str::to_owned))
        .collect())
}
