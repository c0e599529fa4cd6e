//! Public apps keep their data for a user who follows only what fleet prints. `cluster-tests/apps` has
//! their images and their visitors.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use fleet_cluster_tests::binaries::source_root;
use fleet_cluster_tests::cluster::Cluster;
use fleet_cluster_tests::images::{self, DEADLINE, Project, Registry};
use fleet_cluster_tests::wait;
use tokio::process::Command;

use super::isolated;
use super::written::{follow_advice, problem};

const MARIADB: &str = "mariadb:11.4";
const DATABASE: &str = "resources: {db: {type: mariadb}}
services:
  web:
    resources: ['db:DB_HOST', 'db:DB_NAME', 'db:DB_USER', 'db:DB_PASSWORD']
";

#[derive(Clone, Copy, PartialEq)]
enum Trait {
    HasDatabase,
    WritesFiles,
    LosesItsNode,
}

macro_rules! apps {
    ($($name:ident $base:literal $($trait:ident)*;)*) => {$(
        #[test]
        #[ignore = "long"]
        fn $name() -> Result<()> {
            if images::check_machine().is_ok() {
                images::base_image(MARIADB)?;
            }
            isolated($base, run(&stringify!($name).replace('_', "-"), $base, &[$(Trait::$trait),*]))
        }
    )*};
}

apps! {
    dokuwiki "phpapps" WritesFiles;
    gitea "gitea" WritesFiles LosesItsNode;
    mediawiki "phpapps" WritesFiles;
    node_red "nodeapps" WritesFiles;
    phpmyadmin "phpapps" HasDatabase;
    radicale "pythonapps" WritesFiles LosesItsNode;
    redmine "redmine" WritesFiles;
    sveltekit "nodeapps";
    wagtail "pythonapps" WritesFiles LosesItsNode;
    wordpress "phpapps" HasDatabase WritesFiles;
}

async fn run(name: &str, base: &str, traits: &[Trait]) -> Result<()> {
    let mut cluster = match traits.contains(&Trait::LosesItsNode) {
        true => Cluster::start(3).await?,
        false => Cluster::start(1).await?,
    };
    let registry = Registry::start_mirror(&cluster, base).await?;
    let (app, files) = (
        Project::create(&cluster, name).await?,
        source_root().join("cluster-tests/apps"),
    );
    std::fs::copy(
        files.join(format!("{name}.Dockerfile")),
        app.dir.join("Dockerfile"),
    )?;
    app.cli.line("init").await?;
    if traits.contains(&Trait::HasDatabase) {
        registry.add_base(MARIADB)?;
        app.replace("fleet.yml", "services:\n  web:\n", DATABASE)?;
    }
    // The first build of a large image can outlast the limit of `Cli::run`.
    let deployed = app.cli.command(&["deploy"])?.output().await?;
    ensure!(deployed.status.success(), "{deployed:?}");
    let password = app
        .cli
        .ok(&["exec", "web", "echo $DB_PASSWORD"])
        .await?
        .stdout;
    let visit = async |cluster: &Cluster, action| {
        let mut browser = Command::new("python3");
        browser
            .arg(files.join("visit.py"))
            .env("DB_PASSWORD", password.trim());
        browser.args([
            name,
            action,
            &cluster.ingresses()[0].to_string(),
            &app.host("web"),
        ]);
        let output = browser.output().await?;
        ensure!(
            output.status.success(),
            "{}",
            String::from_utf8_lossy(&output.stderr)
        );
        Ok(())
    };
    visit(&cluster, "write").await?;
    // Only one of the two frontends may have the text.
    wait::until_within("a visitor to find the text", DEADLINE, async || {
        visit(&cluster, "read").await
    })
    .await?;
    if traits.contains(&Trait::WritesFiles) {
        follow_advice(&app).await?;
    }
    app.cli.line("env set AGAIN=1 --promote").await?;
    for _ in 0..3 {
        visit(&cluster, "read").await?;
    }
    wait::holds_for("no false alarm", Duration::from_secs(12), async || {
        let found = problem(&app).await?;
        ensure!(found.is_none(), "{found:?}");
        Ok(())
    })
    .await?;
    if traits.contains(&Trait::LosesItsNode) {
        app.cli.line("cluster protect --yes").await?;
        let frontend = app
            .wait_for_healthy(1)
            .await?
            .pop()
            .context("no frontend")?;
        cluster.kill_permanently(cluster.index_of(&frontend.node)?)?;
        wait::until_within("the failover", DEADLINE, async || {
            visit(&cluster, "read").await
        })
        .await?;
    }
    cluster.end()
}
