//! A whitelist blocks and allows the clients of an environment repeatedly, under load on keep-alive
//! connections. From the return of a change with `--wait` until the next command, every response
//! reflects that change. An ingress that restarts without a control plane keeps its whitelist.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, bail, ensure};
use fleet_cluster_tests::app::{self, Shop};
use fleet_cluster_tests::cli::{Cli, REFUSED, USAGE};
use fleet_cluster_tests::cluster::Cluster;
use fleet_cluster_tests::history::Outcome;
use fleet_cluster_tests::{faults, process::Role, wait, workload};
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufStream};
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio::task::JoinHandle;

/// The number of times that access is revoked and allowed again.
const TOGGLE_COUNT: usize = 15;
/// The interval between requests on one connection.
const REQUEST_INTERVAL: Duration = Duration::from_millis(4);
const LOOPBACK: &str = "127.0.0.0/8";

#[tokio::test(flavor = "multi_thread")]
async fn whitelists_and_rate_limits_apply_when_wait_returns() -> Result<()> {
    let cluster = Cluster::start(2).await?;
    Shop::deploy(&cluster, "one").await?;
    create_and_assign(&cluster.cli).await?;
    toggle_under_load(&cluster).await?;
    rate_limit(&cluster).await?;
    restart_without_control(&cluster).await?;
    cluster.end()
}

async fn create_and_assign(cli: &Cli) -> Result<()> {
    cli.ok(&["whitelist", "create", "office"]).await?;
    let refused = ["whitelist", "allow", "office", "127.0.0.1/8"];
    cli.expect_failure(USAGE, &["bits beyond its prefix", LOOPBACK], &refused)
        .await?;
    cli.ok(&["whitelist", "allow", "office", LOOPBACK]).await?;
    cli.ok(&["whitelist", "allow", "office", "2001:db8::7"])
        .await?;
    let assign = ["env", "whitelist", "prod", "office", "-a", "shop", "--wait"];
    cli.ok(&assign).await?;
    let stdout = cli.ok(&["whitelist", "describe", "office"]).await?.stdout;
    ensure!(stdout == " - 127.0.0.0/8\n - 2001:db8::7/128\n", "{stdout}");
    let list_output = cli.ok(&["whitelist", "list"]).await?.stdout;
    ensure!(
        list_output.contains("office     2/50     yes       no"),
        "{list_output}"
    );
    let describe_command = ["env", "describe", "prod", "-a", "shop"];
    let description = cli.ok(&describe_command).await?.stdout;
    ensure!(
        description.contains("whitelist         office"),
        "{description}"
    );
    let destroy_command = ["whitelist", "destroy", "office"];
    cli.expect_failure(REFUSED, &["shop/prod"], &destroy_command)
        .await?;
    Ok(())
}

/// The status of a response, with the start and the end of its request.
struct Response {
    sent: Instant,
    ended: Instant,
    status: u16,
}

/// The time from the return of a change with `--wait` to the next command, and the expected status.
struct Period {
    from: Instant,
    to: Instant,
    status: u16,
}

async fn toggle_under_load(cluster: &Cluster) -> Result<()> {
    let stop = Arc::new(AtomicBool::new(false));
    let (mut counts, tasks): (Vec<_>, Vec<_>) = cluster
        .ingresses()
        .into_iter()
        .flat_map(|ingress| [ingress; 2])
        .map(|ingress| request_continuously(ingress, Arc::clone(&stop)))
        .unzip();
    let mut periods = Vec::new();
    for _ in 0..TOGGLE_COUNT {
        for (verb, status) in [("revoke", 403), ("allow", 200)] {
            let change = ["whitelist", verb, "office", LOOPBACK, "--wait"];
            cluster.cli.ok(&change).await?;
            let from = Instant::now();
            // The change also applies to new connections.
            for ingress in cluster.ingresses() {
                let response = app::get_version(ingress).await;
                let Outcome::Response {
                    status: actual_status,
                    ..
                } = response.outcome
                else {
                    bail!("{response:?} after {verb}");
                };
                ensure!(
                    actual_status == status,
                    "{actual_status} instead of {status} after {verb}"
                );
            }
            for responses in &mut counts {
                wait_for_fresh_response(responses).await?;
            }
            let to = Instant::now();
            periods.push(Period { from, to, status });
        }
    }
    stop.store(true, Ordering::SeqCst);
    let mut checked_count = 0;
    for task in tasks {
        for response in task.await?? {
            ensure!(
                [200, 403].contains(&response.status),
                "status {}",
                response.status
            );
            let within = periods
                .iter()
                .find(|period| period.from <= response.sent && response.ended <= period.to);
            if let Some(period) = within {
                checked_count += 1;
                ensure!(
                    response.status == period.status,
                    "{} instead of {} on an open connection",
                    response.status,
                    period.status
                );
            }
        }
    }
    let minimum = periods.len() * counts.len();
    ensure!(
        checked_count >= minimum,
        "only {checked_count} of {minimum} responses were checked"
    );
    Ok(())
}

/// Waits for two responses, because the first may belong to a request that began before this call.
async fn wait_for_fresh_response(responses: &mut watch::Receiver<usize>) -> Result<()> {
    let before = *responses.borrow();
    let fresh_response = responses.wait_for(|now| *now >= before + 2);
    tokio::time::timeout(wait::DEFAULT_DEADLINE, fresh_response).await??;
    Ok(())
}

/// Sends requests on one connection until `stop` is set. Also returns a counter of the responses.
fn request_continuously(
    ingress: SocketAddr,
    stop: Arc<AtomicBool>,
) -> (watch::Receiver<usize>, JoinHandle<Result<Vec<Response>>>) {
    let (count, count_receiver) = watch::channel(0);
    let task = tokio::spawn(async move {
        let mut stream = BufStream::new(TcpStream::connect(ingress).await?);
        let host = app::host("www");
        let request = format!("GET {} HTTP/1.1\r\nHost: {host}\r\n\r\n", app::VERSION_PAGE);
        let mut responses = Vec::new();
        let mut ticks = tokio::time::interval(REQUEST_INTERVAL);
        while !stop.load(Ordering::SeqCst) {
            ticks.tick().await;
            let sent = Instant::now();
            stream.write_all(request.as_bytes()).await?;
            stream.flush().await?;
            let status =
                tokio::time::timeout(wait::DEFAULT_DEADLINE, read_status(&mut stream)).await??;
            responses.push(Response {
                sent,
                ended: Instant::now(),
                status,
            });
            count.send_replace(responses.len());
        }
        Ok(responses)
    });
    (count_receiver, task)
}

/// Reads the next response and returns its status.
async fn read_status(stream: &mut BufStream<TcpStream>) -> Result<u16> {
    let mut line = String::new();
    stream.read_line(&mut line).await?;
    let status = line.split(' ').nth(1).context("the connection ended")?;
    let status = status.parse()?;
    let (mut length, mut chunked) = (0, false);
    loop {
        let mut line = String::new();
        stream.read_line(&mut line).await?;
        let line = line.trim().to_ascii_lowercase();
        if line.is_empty() {
            break;
        }
        if let Some(number) = line.strip_prefix("content-length: ") {
            length = number.parse()?;
        }
        chunked |= line == "transfer-encoding: chunked";
    }
    ensure!(!chunked, "expected a Content-Length from the sample app");
    stream.read_exact(&mut vec![0; length]).await?;
    Ok(status)
}

/// A rate limit takes effect, is shown by `env describe`, and can be removed.
async fn rate_limit(cluster: &Cluster) -> Result<()> {
    let limits = |rate| {
        [
            "env",
            "limits",
            "prod",
            "--address-rate",
            rate,
            "-a",
            "shop",
            "--wait",
        ]
    };
    // One request per second from each client address, with a burst of two.
    cluster.cli.ok(&limits("1,2")).await?;
    let describe_command = ["env", "describe", "prod", "-a", "shop"];
    let stdout = cluster.cli.ok(&describe_command).await?.stdout;
    ensure!(
        stdout.contains("limits by address  1 per second (burst 2)"),
        "{stdout}"
    );
    let ingress = cluster.nodes[0].http();
    let mut refused = 0;
    for _ in 0..10 {
        let response = app::get_version(ingress).await;
        refused += usize::from(matches!(
            response.outcome,
            Outcome::Response { status: 429, .. }
        ));
    }
    ensure!(
        refused > 0,
        "none of ten requests was limited at one per second"
    );
    cluster.cli.ok(&limits("off")).await?;
    for _ in 0..10 {
        let response = app::get_version(ingress).await;
        ensure!(response.succeeded(), "{response:?}");
    }
    Ok(())
}

/// Without a control plane, a new ingress process refuses the same clients as the old one.
async fn restart_without_control(cluster: &Cluster) -> Result<()> {
    let revoke_command = ["whitelist", "revoke", "office", LOOPBACK, "--wait"];
    cluster.cli.ok(&revoke_command).await?;
    let frozen: Vec<_> = cluster
        .nodes
        .iter()
        .map(|node| faults::freeze(node, Role::Control))
        .collect::<Result<_>>()?;
    let node = &cluster.nodes[0];
    let killed = faults::kill(node, Role::Ingress).await?;
    let response = app::get_version(node.http()).await;
    ensure!(
        matches!(response.outcome, Outcome::Response { status: 403, .. }),
        "{response:?}"
    );
    faults::wait_for_replacement(node, &killed).await?;
    drop(frozen);
    cluster.cli.retry(&["whitelist", "list"]).await?;
    let allow_command = ["whitelist", "allow", "office", LOOPBACK, "--wait"];
    cluster.cli.ok(&allow_command).await?;
    // Waits for the ingress explicitly, because `--wait` skips an ingress that has not reported to
    // the leader for a long time.
    workload::wait_until_served(node.http(), &app::host("www"), app::VERSION_PAGE).await
}
