//! A whitelist blocks and allows an environment repeatedly, under load on keep-alive connections.
//! From the acknowledgement of a change until the next command, every response reflects that
//! change. An ingress that restarts without a control plane keeps its whitelist.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, bail, ensure};
use fleet_cluster_tests::app::{self, Shop};
use fleet_cluster_tests::cli::Cli;
use fleet_cluster_tests::cluster::Cluster;
use fleet_cluster_tests::history::Outcome;
use fleet_cluster_tests::{faults, process::Role, wait, workload};
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufStream};
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio::task::JoinHandle;

/// The number of times that access is revoked and allowed again.
const TURNS: usize = 15;
/// The interval between requests on one connection.
const PACE: Duration = Duration::from_millis(4);
const LOOPBACK: &str = "127.0.0.0/8";

#[tokio::test(flavor = "multi_thread")]
async fn no_answer_is_wrong_once_a_change_is_acknowledged() -> Result<()> {
    let cluster = Cluster::start(2).await?;
    Shop::deploy(&cluster, "one").await?;
    made_and_given(&cluster.cli).await?;
    closed_and_opened_under_load(&cluster).await?;
    limited(&cluster).await?;
    remembered_without_control(&cluster).await?;
    cluster.end()
}

async fn made_and_given(cli: &Cli) -> Result<()> {
    cli.ok(&["whitelist", "create", "office"]).await?;
    let refused = ["whitelist", "allow", "office", "127.0.0.1/8"];
    cli.refused(2, &["bits beyond its prefix", LOOPBACK], &refused)
        .await?;
    cli.ok(&["whitelist", "allow", "office", LOOPBACK]).await?;
    cli.ok(&["whitelist", "allow", "office", "2001:db8::7"])
        .await?;
    let given = ["env", "whitelist", "prod", "office", "-a", "shop", "--wait"];
    cli.ok(&given).await?;
    let said = cli.ok(&["whitelist", "describe", "office"]).await?.stdout;
    ensure!(said == " - 127.0.0.0/8\n - 2001:db8::7/128\n", "{said}");
    let listed = cli.ok(&["whitelist", "list"]).await?.stdout;
    ensure!(
        listed.contains("office     2/50     yes       no"),
        "{listed}"
    );
    let described = ["env", "describe", "prod", "-a", "shop"];
    let described = cli.ok(&described).await?.stdout;
    ensure!(
        described.contains("whitelist         office"),
        "{described}"
    );
    let destroyed = ["whitelist", "destroy", "office"];
    cli.refused(3, &["shop/prod"], &destroyed).await?;
    Ok(())
}

/// The status of a response, with the start and the end of its request.
struct Answered {
    asked: Instant,
    ended: Instant,
    status: u16,
}

/// The time from the acknowledgement of a change to the next command, and the expected status.
struct Stretch {
    from: Instant,
    to: Instant,
    status: u16,
}

async fn closed_and_opened_under_load(cluster: &Cluster) -> Result<()> {
    let stop = Arc::new(AtomicBool::new(false));
    let (mut counts, asking): (Vec<_>, Vec<_>) = cluster
        .ingresses()
        .into_iter()
        .flat_map(|ingress| [ingress; 2])
        .map(|ingress| ask_all_the_time(ingress, Arc::clone(&stop)))
        .unzip();
    let mut stretches = Vec::new();
    for _ in 0..TURNS {
        for (verb, status) in [("revoke", 403), ("allow", 200)] {
            let change = ["whitelist", verb, "office", LOOPBACK, "--wait"];
            cluster.cli.ok(&change).await?;
            let from = Instant::now();
            // The change also applies to new connections.
            for ingress in cluster.ingresses() {
                let answer = app::get_version(ingress).await;
                let Outcome::Answered { status: got, .. } = answer.outcome else {
                    bail!("{answer:?} after {verb}");
                };
                ensure!(got == status, "{got} instead of {status} after {verb}");
            }
            for answers in &mut counts {
                one_asked_meanwhile(answers).await?;
            }
            let to = Instant::now();
            stretches.push(Stretch { from, to, status });
        }
    }
    stop.store(true, Ordering::SeqCst);
    let mut judged = 0;
    for task in asking {
        for answer in task.await?? {
            ensure!(
                [200, 403].contains(&answer.status),
                "status {}",
                answer.status
            );
            let within = stretches
                .iter()
                .find(|stretch| stretch.from <= answer.asked && answer.ended <= stretch.to);
            if let Some(stretch) = within {
                judged += 1;
                ensure!(
                    answer.status == stretch.status,
                    "{} instead of {} on an open connection",
                    answer.status,
                    stretch.status
                );
            }
        }
    }
    let least = stretches.len() * counts.len();
    ensure!(judged >= least, "{judged} of {least} answers judged");
    Ok(())
}

/// Waits for the response to a request that began after this call. The next response may belong to
/// a request that was already in flight.
async fn one_asked_meanwhile(answers: &mut watch::Receiver<usize>) -> Result<()> {
    let before = *answers.borrow();
    let another = answers.wait_for(|now| *now >= before + 2);
    tokio::time::timeout(wait::GENEROUS, another).await??;
    Ok(())
}

/// Sends requests on one connection until `stop` is set. Also returns a counter of the responses.
fn ask_all_the_time(
    ingress: SocketAddr,
    stop: Arc<AtomicBool>,
) -> (watch::Receiver<usize>, JoinHandle<Result<Vec<Answered>>>) {
    let (count, counted) = watch::channel(0);
    let asking = tokio::spawn(async move {
        let mut stream = BufStream::new(TcpStream::connect(ingress).await?);
        let host = app::host("www");
        let request = format!("GET {} HTTP/1.1\r\nHost: {host}\r\n\r\n", app::VERSION_PAGE);
        let mut answers = Vec::new();
        let mut pace = tokio::time::interval(PACE);
        while !stop.load(Ordering::SeqCst) {
            pace.tick().await;
            let asked = Instant::now();
            stream.write_all(request.as_bytes()).await?;
            stream.flush().await?;
            let status = tokio::time::timeout(wait::GENEROUS, answer(&mut stream)).await??;
            answers.push(Answered {
                asked,
                ended: Instant::now(),
                status,
            });
            count.send_replace(answers.len());
        }
        Ok(answers)
    });
    (counted, asking)
}

/// Reads the next response and returns its status.
async fn answer(stream: &mut BufStream<TcpStream>) -> Result<u16> {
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
    ensure!(!chunked, "the sample app says how long its answers are");
    stream.read_exact(&mut vec![0; length]).await?;
    Ok(status)
}

/// A rate limit takes effect, is shown by `env describe`, and can be removed.
async fn limited(cluster: &Cluster) -> Result<()> {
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
    cluster.cli.ok(&limits("1,2")).await?;
    let described = ["env", "describe", "prod", "-a", "shop"];
    let said = cluster.cli.ok(&described).await?.stdout;
    ensure!(
        said.contains("limits by address  1 a second (2 at once)"),
        "{said}"
    );
    let ingress = cluster.nodes[0].http();
    let mut refused = 0;
    for _ in 0..10 {
        let answer = app::get_version(ingress).await;
        refused += usize::from(matches!(
            answer.outcome,
            Outcome::Answered { status: 429, .. }
        ));
    }
    ensure!(refused > 0, "ten requests in a row at one a second");
    cluster.cli.ok(&limits("off")).await?;
    for _ in 0..10 {
        let answer = app::get_version(ingress).await;
        ensure!(answer.succeeded(), "{answer:?}");
    }
    Ok(())
}

/// Without a control plane, a new ingress process refuses the same clients as the old one.
async fn remembered_without_control(cluster: &Cluster) -> Result<()> {
    let closed = ["whitelist", "revoke", "office", LOOPBACK, "--wait"];
    cluster.cli.ok(&closed).await?;
    let frozen: Vec<_> = cluster
        .nodes
        .iter()
        .map(|node| faults::freeze(node, Role::Control))
        .collect::<Result<_>>()?;
    let node = &cluster.nodes[0];
    let killed = faults::kill(node, Role::Ingress).await?;
    let answer = app::get_version(node.http()).await;
    ensure!(
        matches!(answer.outcome, Outcome::Answered { status: 403, .. }),
        "{answer:?}"
    );
    faults::replaced(node, &killed).await?;
    drop(frozen);
    cluster.cli.retry(&["whitelist", "list"]).await?;
    let opened = ["whitelist", "allow", "office", LOOPBACK, "--wait"];
    cluster.cli.ok(&opened).await?;
    // `--wait` does not wait for an ingress that has been silent for a long time.
    wait::until("the node to let in again", async || {
        let answer = app::get_version(node.http()).await;
        ensure!(answer.succeeded(), "{answer:?}");
        Ok(())
    })
    .await
}
