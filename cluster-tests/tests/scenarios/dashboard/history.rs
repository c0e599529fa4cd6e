use anyhow::{Context as _, Result, ensure};
use fleet_cluster_tests::app::{self, Shop};
use fleet_cluster_tests::cli::Cli;
use fleet_cluster_tests::cluster::Cluster;
use fleet_cluster_tests::{faults, wait};
use serde_json::Value;

/// Returns the number of requests that the history has for `www`, and all of it.
async fn requests(cli: &Cli) -> Result<(f64, Value)> {
    let www = cli
        .json(&["metrics", "www", "--since", "20m", "--points", "200"])
        .await?[0]
        .take();
    let rates = metric(&www, "requests_per_second")?["values"]
        .as_array()
        .context("no values")?;
    Ok((
        10.0 * rates.iter().filter_map(Value::as_f64).sum::<f64>(),
        www,
    ))
}

fn metric<'a>(series: &'a Value, name: &str) -> Result<&'a Value> {
    let mut all = series["metrics"].as_array().into_iter().flatten();
    all.find(|it| it["name"] == name)
        .with_context(|| format!("no {name} in {series}"))
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long"]
async fn it_survives_the_leader_and_reaches_a_node_that_has_lost_its_copy() -> Result<()> {
    let mut cluster = Cluster::start(3).await?;
    Shop::deploy(&cluster, "one").await?;
    let leader = cluster.leader().await?;
    let (other, own) = (
        cluster.cli_to(&[(leader + 1) % 3]),
        cluster.cli_to(&[leader]),
    );
    let load = app::traffic(vec![cluster.nodes[(leader + 1) % 3].http()], 20);
    wait::until("the first sample", async || requests(&other).await).await?;
    let load = load.start();
    load.wait_for_requests(200).await?;
    let sent = load.stop().await?.sent() as f64;
    let check = async |cli| {
        let (counted, www) = requests(cli).await?;
        ensure!(
            (0.6..1.5).contains(&(counted / sent)),
            "{counted} of {sent} requests"
        );
        for name in ["latency_p95_ms", "cpu_cores", "memory_bytes", "frontends"] {
            ensure!(
                metric(&www, name)?["max"].as_f64() > Some(0.0),
                "{name}: {www}"
            );
        }
        ensure!(
            www["marks"].to_string().contains("activation.switched"),
            "{www}"
        );
        Ok(())
    };
    wait::until("the requests", async || check(&other).await).await?;

    faults::power_off(&cluster.nodes[leader]).await?;
    std::fs::remove_dir_all(cluster.nodes[leader].dir.join("history"))?;
    other.retry(&["restart", "www"]).await?;
    cluster.nodes[leader].start().await?;
    wait::until("the records of both leaders", async || {
        ensure!(
            requests(&own).await?.1["marks"]
                .to_string()
                .contains("scaling.restarting")
        );
        check(&own).await
    })
    .await?;
    let month = own.line("metrics --node node1 --since 35d").await?;
    ensure!(
        ["CPU cores", "memory MiB", "disk %", "█"]
            .iter()
            .all(|it| month.contains(it)),
        "{month}"
    );
    let usage = own.json(&["report", "usage"]).await?;
    ensure!(
        usage["releases"][0]["running_seconds"].as_u64() > Some(0),
        "{usage}"
    );
    cluster.end()
}
