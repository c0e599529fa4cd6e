//! Overloaded and broken frontends on three nodes, with default settings and visitors who leave.

use std::sync::atomic::{AtomicU32, Ordering::Relaxed};
use std::time::Duration;

use anyhow::{Result, ensure};
use fleet_cluster_tests::{app, cluster::Cluster, images::Project, scaling, wait, workload};
use futures::stream::{FuturesUnordered, StreamExt as _};

const DEADLINE: Duration = Duration::from_secs(300);
/// A frontend serves 20 requests per second.
const SERVER: &str = "command: [/usr/bin/python3, -IB, busy.py], port: 8000";

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long"]
async fn a_tenfold_load_during_a_slow_rolling_update_is_followed_without_a_step_back() -> Result<()>
{
    let (cluster, app) = deploy(&format!(
        "www: {{{SERVER}, health: /up, environment: [START=0]}}"
    ))
    .await?;
    let (api, counts, visitors) = (
        cluster.api(0)?,
        scaling::CountSampler::watch(cluster.apis()?),
        Visitors::at(12),
    );
    let story = async {
        visitors.until_served(360).await?;
        app.cli.line("env set START=25").await?;
        let spike = async {
            wait::until_true("the rollout", async || {
                counts.so_far().last().is_some_and(|it| it.rolling)
            })
            .await?;
            visitors.rate.store(120, Relaxed);
            until_shown(&app, "problems", "than it can serve").await
        };
        tokio::try_join!(app.cli.line("--timeout 5m releases promote --wait"), spike)?;
        visitors.until_served(3_600).await
    };
    visitors.during(&cluster, "/page", story).await?;
    let (state, log) = (
        scaling::autoscaling_state(&api).await?,
        app.cli.line("env autoscaling describe prod").await?,
    );
    eprintln!(
        "{log}\n{:?}; {:?} failed",
        scaling::steps(&counts.stop().await?),
        visitors.failed
    );
    ensure!(
        state.ready > 6 && state.decisions.iter().all(|it| it.to >= it.from),
        "{log}"
    );
    cluster.end()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long"]
async fn an_internal_service_that_waits_grows() -> Result<()> {
    let www = format!("www: {{{SERVER}, scale: 2, links: [api], environment: [WORKERS=100]}}");
    let (cluster, app) = deploy(&format!("{www}, api: {{{SERVER}, internal: true}}")).await?;
    let visitors = Visitors::at(100);
    let story = async {
        until_shown(
            &app,
            "env autoscaling describe prod",
            "4 -> 8: connections queue",
        )
        .await?;
        visitors.until_served(2_000).await
    };
    visitors.during(&cluster, "/call", story).await?;
    cluster.end()
}

#[tokio::test(flavor = "multi_thread")]
async fn an_erring_frontend_of_three_fails_few_requests_and_is_replaced() -> Result<()> {
    eprintln!("{} requests have failed", heal("/err").await?);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long"]
async fn a_deadlocked_frontend_that_passes_its_check_is_replaced() -> Result<()> {
    eprintln!("{} requests have failed", heal("/hang").await?);
    Ok(())
}

/// Returns the number of failed requests.
async fn heal(fault: &str) -> Result<u32> {
    let (cluster, app) = deploy(&format!("www: {{{SERVER}, scale: 3}}")).await?;
    let visitors = Visitors::at(20);
    let story = async {
        visitors.until_served(30).await?;
        app.get("www", fault).await?;
        until_shown(&app, "events", "its requests fail while others work").await?;
        app.wait_for_healthy(3).await?;
        visitors.until_served(60).await
    };
    visitors.during(&cluster, "/page", story).await?;
    let failed = visitors.failed.load(Relaxed);
    // A busy machine sends requests in bursts, of which several can reach it before its first error.
    ensure!(failed <= 60);
    cluster.end().map(|()| failed)
}

async fn deploy(services: &str) -> Result<(Cluster, Project)> {
    let cluster = Cluster::start(3).await?;
    let app = Project::copy_of(&cluster, app::APP, "cluster-tests/fixtures/busy").await?;
    app.write("fleet.yml", &format!("services: {{{services}}}"))?;
    app.deploy().await?;
    Ok((cluster, app))
}

async fn until_shown(app: &Project, command: &str, text: &str) -> Result<()> {
    wait::until_within(text, DEADLINE, async || {
        let output = app.cli.run(&Vec::from_iter(command.split(' '))).await?;
        ensure!(output.stdout.contains(text), "{output}");
        Ok(())
    })
    .await
}

#[derive(Default)]
struct Visitors {
    rate: AtomicU32,
    failed: AtomicU32,
    served_in_a_row: AtomicU32,
}

impl Visitors {
    fn at(rate: u32) -> Self {
        Self {
            rate: rate.into(),
            ..Self::default()
        }
    }

    async fn until_served(&self, in_a_row: u32) -> Result<()> {
        self.served_in_a_row.store(0, Relaxed);
        wait::until_within("visitors to be served", DEADLINE, async || {
            ensure!(
                self.served_in_a_row.load(Relaxed) >= in_a_row,
                "{:?} have failed",
                self.failed
            );
            Ok(())
        })
        .await
    }

    /// They use the ingresses in turn, and leave after 10 s.
    async fn during(
        &self,
        cluster: &Cluster,
        path: &str,
        story: impl Future<Output = Result<()>>,
    ) -> Result<()> {
        let (host, mut story, mut visits) =
            (app::host("www"), Box::pin(story), FuturesUnordered::new());
        let (mut next, mut node) = (tokio::time::Instant::now(), 0);
        loop {
            tokio::select! {
                result = &mut story => return result,
                () = tokio::time::sleep_until(next) => {
                    (next, node) = (next + Duration::from_secs(1) / self.rate.load(Relaxed), (node + 1) % 3);
                    let visit = workload::get(cluster.nodes[node].http(), &host, path);
                    visits.push(tokio::time::timeout(Duration::from_secs(10), visit));
                }
                Some(result) = visits.next() => if result.is_ok_and(|it| it.succeeded()) {
                    self.served_in_a_row.fetch_add(1, Relaxed);
                } else {
                    self.served_in_a_row.store(0, Relaxed);
                    self.failed.fetch_add(1, Relaxed);
                },
            }
        }
    }
}
