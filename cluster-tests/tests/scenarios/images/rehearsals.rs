//! Temporary copies of real data: rehearsals of a migration, and previews whose database sleeps.

use anyhow::{Result, ensure};
use fleet_cluster_tests::{
    cluster::Cluster,
    images::{Framework, Project},
    wait, workload,
};

use super::isolated_with_databases;

async fn sql(app: &Project, environment: &str, text: &str) -> Result<String> {
    let file = app.dir.with_extension("sql");
    std::fs::write(&file, text)?;
    app.cli
        .with_stdin(&file)
        .line(&format!("database connect {environment}"))
        .await
}

#[test]
#[ignore = "long"]
fn a_migration_is_rehearsed_and_a_preview_gets_scrubbed_data() -> Result<()> {
    let framework = Framework::DJANGO;
    isolated_with_databases(framework, async {
        let cluster = Cluster::start(1).await?;
        let app = framework.deploy(&cluster).await?;
        let (cli, prod) = (&app.cli, framework.site(cluster.nodes[0].http(), "prod"));
        for _ in 0..2 {
            prod.post("/notes", "ann@example.org").await?;
        }

        // Only the real rows make this migration fail.
        let migration = "from django.db import migrations\nclass Migration(migrations.Migration):\n    \
            dependencies = [('notes', '0001_initial')]\n    \
            operations = [migrations.RunSQL('CREATE UNIQUE INDEX by_text ON notes (text)')]\n";
        let (file, releases) = (
            "notes/migrations/0002_index.py",
            cli.json(&["releases"]).await?,
        );
        app.write(file, migration)?;
        app.append(
            "convox.yml",
            "release: {service: web, command: python3 manage.py migrate}\n",
        )?;
        cli.expect_failure(
            1,
            &["the rehearsal failed", "is duplicated"],
            &["deploy", "--rehearse"],
        )
        .await?;
        app.replace(file, "CREATE UNIQUE", "SELECT pg_sleep(1); CREATE")?;
        let plan = cli.json(&["deploy", "--rehearse", "--dry-run"]).await?;
        ensure!(
            plan["rehearsal"]["release_command_ms"].as_u64() > Some(0)
                && plan["rehearsal"]["healthy"][0] == "web",
            "{plan}"
        );
        ensure!(
            cli.json(&["releases"]).await? == releases
                && !sql(&app, "prod", "\\di").await?.contains("by_text")
        );

        app.write("scrub.sql", "UPDATE notes SET text = 'scrubbed';")?;
        for line in [
            "config sql add scrub scrub.sql",
            "snapshot create prod --wait",
            "preview enable --template prod --data prod --public",
            "preview create demo",
            "promote --from prod -e demo",
            "env sleep-after demo 5",
        ] {
            cli.line(line).await?;
        }
        let asleep = async || {
            wait::until("no process", async || {
                let all = cli.json(&["ps", "-e", "demo"]).await?;
                ensure!(all[0].is_null(), "{all}");
                Ok(())
            })
            .await
        };
        asleep().await?;
        ensure!(
            cli.line("resources -e demo -o json")
                .await?
                .to_lowercase()
                .contains("asleep")
        );
        let host = app.host("demo").replace(".prod.", "--");
        let notes = workload::get(cluster.nodes[0].http(), &host, "/notes").await;
        ensure!(
            notes.body().map(str::trim) == Some("scrubbed\nscrubbed"),
            "{notes:?}"
        );
        asleep().await?;
        ensure!(sql(&app, "demo", "TABLE notes").await?.contains("scrubbed"));

        cli.line("preview destroy demo --wait").await?;
        for (list, rows) in [("preview", 0), ("kept", 0), ("snapshot", 1)] {
            let all = cli.json(&[list, "list"]).await?;
            ensure!(all.as_array().map(Vec::len) == Some(rows), "{all}");
        }
        prod.expect("/notes", "ann@example.org\nann@example.org")
            .await?;
        cluster.end()
    })
}
