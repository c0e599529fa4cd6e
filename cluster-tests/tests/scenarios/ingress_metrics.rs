//! The metrics and access logs of the ingresses match the requests that were sent, across a release
//! switch, a replaced ingress and a full disk.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use anyhow::{Context as _, Result, ensure};
use fleet_cluster_tests::app::{self, Shop};
use fleet_cluster_tests::cluster::Cluster;
use fleet_cluster_tests::history::History;
use fleet_cluster_tests::node::Node;
use fleet_cluster_tests::process::Role;
use fleet_cluster_tests::workload::{self, Load};
use fleet_cluster_tests::{faults, wait};
use fleet_metrics::{PATH, ParsedFamily};
use serde_json::Value;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

type Metrics = BTreeMap<String, ParsedFamily>;
/// The number of requests that each release served.
type ByRelease = BTreeMap<String, usize>;

const SETTINGS: &str = "access_log = \"all\"\n";

#[tokio::test(flavor = "multi_thread")]
async fn metrics_and_access_logs_match_the_requests() -> Result<()> {
    let mut cluster = Cluster::start_configured(2, SETTINGS).await?;
    let mut sources = Shop::deploy(&cluster, "one").await?;
    let load = Load {
        host: app::host("www"),
        path: format!("{}?secret=1", app::VERSION_PAGE),
        ingresses: cluster.ingresses(),
        rate: 60,
    }
    .start();
    load.wait_for_requests(120).await?;
    app::go_live(&cluster.cli, &mut sources, "two").await?;
    load.wait_for_requests(120).await?;
    let history = load.stop_without_failures().await?;
    let served = by_release(&history)?;
    ensure!(served.len() == 2, "no switch: {served:?}");

    check_counters(&cluster, &served).await?;
    check_access_log(&cluster, &served).await?;
    check_malformed_request(&cluster.nodes[1]).await?;
    check_control_metrics(&cluster).await?;
    check_replaced_ingress(&cluster).await?;
    check_full_disk(&mut cluster).await?;
    cluster.end()
}

/// The counters of both ingresses add up to the sent requests, in total and per release.
async fn check_counters(cluster: &Cluster, served: &ByRelease) -> Result<()> {
    wait::until("every request to be counted", async || {
        let mut counted = ByRelease::new();
        let mut all = 0.0;
        for node in &cluster.nodes {
            let metrics = scrape(node.metrics()).await?;
            all += metrics["fleet_ingress_requests_total"].sum(&[]);
            let releases = &metrics["fleet_release_requests_total"];
            for sample in &releases.samples {
                let labels = ["app", "environment"].map(|name| sample.label(name));
                ensure!(labels == [Some(app::APP), Some("prod")], "{sample:?}");
                let release = sample.label("release").context("no release")?.to_owned();
                *counted.entry(release).or_default() += sample.value as usize;
            }
        }
        ensure!(counted == *served, "counted {counted:?}, served {served:?}");
        ensure!(
            all == served.values().sum::<usize>() as f64,
            "{all} in total"
        );
        Ok(())
    })
    .await
}

/// Each request has a log line with the release that served it.
async fn check_access_log(cluster: &Cluster, served: &ByRelease) -> Result<()> {
    wait::until("a line for every request", async || {
        let mut logged = ByRelease::new();
        for node in &cluster.nodes {
            for line in lines(node)? {
                ensure!(
                    line["status"] == 200 && line["path"] == app::VERSION_PAGE,
                    "{line}"
                );
                ensure!(!line.to_string().contains("secret"), "{line}");
                let release = line["release"].as_str().context("no release")?.to_owned();
                *logged.entry(release).or_default() += 1;
            }
        }
        ensure!(logged == *served, "logged {logged:?}, served {served:?}");
        Ok(())
    })
    .await
}

/// A request with ambiguous framing is counted as malformed and not as a request.
async fn check_malformed_request(node: &Node) -> Result<()> {
    let before = scrape(node.metrics()).await?;
    let mut client = TcpStream::connect(node.http()).await?;
    let conflicting_headers = "Content-Length: 1\r\nTransfer-Encoding: chunked\r\n\r\n";
    let request = format!(
        "POST / HTTP/1.1\r\nHost: {}\r\n{conflicting_headers}",
        app::host("www")
    );
    client.write_all(request.as_bytes()).await?;
    let mut response = String::new();
    client.read_to_string(&mut response).await?;
    ensure!(response.starts_with("HTTP/1.1 400 "), "{response}");
    wait::until("the malformed request to be counted", async || {
        let now = scrape(node.metrics()).await?;
        let total = |metrics: &Metrics, name: &str| metrics[name].sum(&[]);
        let malformed = total(&now, "fleet_ingress_connections_malformed_total");
        ensure!(malformed == 1.0, "{malformed} malformed");
        let requests =
            [&before, &now].map(|metrics| total(metrics, "fleet_ingress_requests_total"));
        ensure!(requests[0] == requests[1], "it counts as a request");
        Ok(())
    })
    .await
}

/// The metrics of the control processes show one leader and the running frontends.
async fn check_control_metrics(cluster: &Cluster) -> Result<()> {
    wait::until("one leader in the metrics", async || {
        let mut leaders = 0.0;
        for node in &cluster.nodes {
            let mut address = node.metrics();
            // The control process serves its metrics on the port after that of the ingress.
            address.set_port(address.port() + 1);
            let metrics = scrape(address).await?;
            leaders += metrics["fleet_control_raft_leader"].sum(&[]);
            let running = metrics["fleet_control_frontends"].sum(&[("state", "running")]);
            ensure!(running >= 2.0, "{running} frontends run");
            ensure!(metrics["fleet_control_applied_index"].sum(&[]) > 0.0);
        }
        ensure!(leaders == 1.0, "{leaders} leaders");
        Ok(())
    })
    .await
}

/// A new ingress starts its counters at zero and appends to the same access log.
async fn check_replaced_ingress(cluster: &Cluster) -> Result<()> {
    let node = &cluster.nodes[0];
    let before = node.process(Role::Ingress)?;
    let lines_before = lines(node)?.len();
    cluster
        .cli_on(node)
        .ok(&["node", "replace-ingress"])
        .await?;
    faults::wait_for_exit(&before).await?;
    send_and_count(node, 80).await?;
    wait::until("the lines of the new ingress", async || {
        let new_lines = lines(node)?.len() - lines_before;
        ensure!(new_lines == 80, "{new_lines} lines");
        Ok(())
    })
    .await
}

/// A full disk loses log lines, but no request fails.
async fn check_full_disk(cluster: &mut Cluster) -> Result<()> {
    let node = &mut cluster.nodes[0];
    let before = node.process(Role::Ingress)?;
    node.configure(&format!("{SETTINGS}access_log_file = \"/dev/full\"\n"))?;
    faults::kill(node, Role::Agent).await?;
    node.start().await?;
    faults::wait_for_exit(&before).await?;
    send_and_count(node, 80).await?;
    wait::until("the lost lines to be counted", async || {
        let metrics = scrape(node.metrics()).await?;
        let lines = &metrics["fleet_ingress_access_log_lines_total"];
        let [lost, written] = ["lost", "written"].map(|result| lines.sum(&[("result", result)]));
        ensure!(
            (lost, written) == (80.0, 0.0),
            "{lost} lost, {written} written"
        );
        Ok(())
    })
    .await
}

/// Sends requests to a new ingress and checks that it counts exactly these.
async fn send_and_count(node: &Node, requests: usize) -> Result<()> {
    let host = app::host("www");
    let history = workload::burst(node.http(), &host, app::VERSION_PAGE, 4, requests).await;
    ensure!(history.failed() == 0, "{history}");
    wait::until("the requests to be counted", async || {
        let metrics = scrape(node.metrics()).await?;
        let counted = metrics["fleet_ingress_requests_total"].sum(&[]);
        ensure!(
            counted == requests as f64,
            "{counted} of {requests} are counted"
        );
        Ok(())
    })
    .await
}

async fn scrape(address: SocketAddr) -> Result<Metrics> {
    let page = workload::get(address, "metrics", PATH).await;
    let page = page.body().with_context(|| format!("{:?}", page.outcome))?;
    // `workload` trims the final newline of every body.
    Ok(fleet_metrics::read(&format!("{page}\n"))?)
}

fn lines(node: &Node) -> Result<Vec<Value>> {
    let text = std::fs::read_to_string(node.dir.join("ingress/access.log"))?;
    let lines = text.lines().map(serde_json::from_str);
    Ok(lines.collect::<Result<_, _>>()?)
}

fn by_release(history: &History) -> Result<ByRelease> {
    let mut served = ByRelease::new();
    for exchange in &history.exchanges {
        let page: Value = serde_json::from_str(exchange.body().context("no response")?)?;
        let release = page["release"].as_str().context("no release")?;
        *served.entry(release.to_owned()).or_default() += 1;
    }
    Ok(served)
}
