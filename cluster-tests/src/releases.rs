//! An app for canaries and sleep, and `./dev bench releases`.

use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};

use crate::{
    cluster::Cluster,
    idle_bench,
    images::{self, Project, Registry},
    wait, workload,
};

const TRIALS: usize = 10;
const PREVIEWS: usize = 100;

/// Creates the app `shop`, and does not deploy it.
pub async fn create(cluster: &Cluster) -> Result<Project> {
    Project::copy_of(cluster, "shop", "cluster-tests/fixtures/versions").await
}

/// Deploys a release that returns 500 as a canary. Returns how many of 200 requests per second failed.
pub async fn broken_canary(app: &Project) -> Result<usize> {
    let load = app.load(200);
    app.cli.line("env set STATUS=500").await?;
    app.cli
        .expect_failure(
            1,
            &["at 5 %", "is live in prod"],
            &["promote", "--canary", "5,25,50"],
        )
        .await?;
    load.wait_for_requests(100).await?;
    Ok(load.stop().await?.failed())
}

pub async fn until_nothing_runs(cluster: &Cluster) -> Result<()> {
    wait::until_within(
        "all frontends to stop",
        Duration::from_secs(120),
        async || {
            ensure!(cluster.frontends().is_empty());
            Ok(())
        },
    )
    .await
}

pub async fn measure(print: impl Fn(&str)) -> Result<()> {
    let cluster = Cluster::start(3).await?;
    let app = create(&cluster).await?;
    app.deploy().await?;
    let mut failed = Vec::new();
    for _ in 0..TRIALS {
        failed.push(broken_canary(&app).await?);
    }
    failed.sort_unstable();
    print(&format!(
        "canary: failed requests of a release that returns 500, at 5 % of 200/s (goal 10): {failed:?}"
    ));
    app.cli.line("env sleep-after prod 5").await?;
    app.cli.line("env autoscaling limits prod 0 1").await?;
    until_nothing_runs(&cluster).await?;
    print(&sleeping_previews(&cluster, &app).await?);
    match images::check_machine() {
        Ok(()) => wake_ups(&cluster, print).await?,
        Err(reason) => print(&format!("(no wake-ups: {reason})")),
    }
    cluster.end()
}

async fn sleeping_previews(cluster: &Cluster, app: &Project) -> Result<String> {
    let total = async || {
        anyhow::Ok(
            idle_bench::of(cluster)
                .await?
                .values()
                .map(|it| it.percent_of_core)
                .sum::<f64>()
                * cluster.nodes.len() as f64,
        )
    };
    let before = total().await?;
    app.cli
        .line(&format!(
            "preview enable --template prod --limit {PREVIEWS}"
        ))
        .await?;
    for number in 0..PREVIEWS {
        app.cli
            .line(&format!("preview create try-{number}"))
            .await?;
        app.cli
            .line(&format!("promote --from prod -e try-{number}"))
            .await?;
    }
    until_nothing_runs(cluster).await?;
    Ok(format!(
        "previews: three nodes together use {before:.2} % of a core, and {:.2} % with {PREVIEWS} sleeping previews and no frontend (goal: 1 more)",
        total().await?
    ))
}

async fn wake_ups(cluster: &Cluster, print: impl Fn(&str)) -> Result<()> {
    let registry = Registry::start().await?;
    let (image, app) = (
        registry.add_base("busybox")?,
        Project::create(cluster, "sleeper").await?,
    );
    app.cli.line("env sleep-after prod 5").await?;
    for start_ms in [0, 3_000] {
        let command = format!(
            "sleep {}; echo awake > /index.html; exec httpd -f -p 8000 -h /",
            start_ms / 1_000
        );
        app.write("fleet.yml", &format!("services:\n  web: {{image: '{image}', command: '{command}', port: 8000, scale: 0-1}}\n"))?;
        app.deploy().await?;
        let mut added = Vec::new();
        for ingress in cluster.ingresses().into_iter().cycle().take(TRIALS) {
            until_nothing_runs(cluster).await?;
            app.wait_for_healthy(0).await?;
            let began = Instant::now();
            workload::get(ingress, &app.host("web"), "/")
                .await
                .body()
                .context("the request failed")?;
            added.push(began.elapsed().as_millis() - start_ms);
        }
        added.sort_unstable();
        print(&format!(
            "sleep: ms until the first response of a container, beyond its own {start_ms} ms (goal 300): {added:?}"
        ));
    }
    Ok(())
}
