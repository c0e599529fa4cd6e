//! `./dev bench` without a name: the cost of a request and the latency of a command, on three nodes.
//!
//! Wall time is unreliable on a shared machine, so proxies are compared by CPU time per request.
//! They serve the same frontends in alternating runs (A B B A).

use std::net::SocketAddr;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use fleet_cluster_tests::app::{self, Shop};
use fleet_cluster_tests::cluster::Cluster;
use fleet_cluster_tests::process::{self, Process, Role};
use fleet_cluster_tests::{programs::installed, workload};
use fleet_proto::v1;

/// Requests per run. At about 30 us each, a run spans dozens of the kernel's 10 ms ticks.
const REQUESTS: usize = 20_000;
const CONNECTIONS: usize = 32;
const ABBA_ROUNDS: usize = 2;
const COMMANDS: u32 = 200;

pub(crate) async fn measure() -> Result<()> {
    let cluster = Cluster::start(3).await?;
    Shop::deploy(&cluster, "one").await?;
    proxies(&cluster).await?;
    commands(&cluster).await?;
    cluster.end()
}

async fn proxies(cluster: &Cluster) -> Result<()> {
    let addresses = frontends(cluster).await?;
    let fleet = Proxy {
        name: "fleet",
        address: cluster.nodes[0].http(),
        processes: vec![cluster.nodes[0].process(Role::Ingress)?],
        child_process: None,
    };
    let mut peers = Vec::new();
    for (index, start) in [nginx as StartFn, haproxy as StartFn]
        .into_iter()
        .enumerate()
    {
        let listen = cluster.nodes[index + 1].ports.spare();
        peers.extend(start(cluster.path(), listen, &addresses).await?);
    }
    println!("ingress: CPU time per request, {CONNECTIONS} keep-alive connections, one service");
    if peers.is_empty() {
        let cost = measure_run(&fleet).await?;
        println!(
            "  fleet    {:>6.1} us   (neither nginx nor haproxy is installed)",
            micros(cost)
        );
    }
    for peer in &peers {
        let (mut own, mut other) = (Vec::new(), Vec::new());
        for _ in 0..ABBA_ROUNDS {
            own.push(measure_run(&fleet).await?);
            other.push(measure_run(peer).await?);
            other.push(measure_run(peer).await?);
            own.push(measure_run(&fleet).await?);
        }
        let (own, other) = (micros(median(own)), micros(median(other)));
        let ratio = own / other;
        println!(
            "  fleet {own:>6.1} us, {:<8} {other:>6.1} us: ratio {ratio:.2}",
            peer.name
        );
    }
    Ok(())
}

/// Measures sequential commands of one client. Each is acknowledged after a majority has synced it.
async fn commands(cluster: &Cluster) -> Result<()> {
    let api = cluster.api(cluster.leader().await?)?;
    let mut times = Vec::new();
    for index in 0..COMMANDS {
        let request = v1::SetAutoscalingLimitsRequest {
            request_id: format!("bench-{index}"),
            app: app::APP.to_owned(),
            environment: "prod".to_owned(),
            min: 2,
            max: 10 + index % 2,
        };
        let began = Instant::now();
        api.environments().set_autoscaling_limits(request).await?;
        times.push(began.elapsed());
    }
    println!("commands, one client, three nodes on one disk:");
    println!(
        "  acknowledged after {:.1?} (median of {COMMANDS})",
        median(times)
    );
    Ok(())
}

/// A proxy in front of the frontends, with its processes.
struct Proxy {
    name: &'static str,
    address: SocketAddr,
    processes: Vec<Process>,
    child_process: Option<Child>,
}

impl Drop for Proxy {
    fn drop(&mut self) {
        if let Some(child) = &mut self.child_process {
            for process in &self.processes {
                // A worker process of the proxy may have exited with its master process.
                drop(process.kill());
            }
            drop(child.kill());
            drop(child.wait());
        }
    }
}

type StartFuture<'a> = std::pin::Pin<Box<dyn Future<Output = Result<Option<Proxy>>> + 'a>>;
type StartFn = for<'a> fn(&'a Path, SocketAddr, &'a [SocketAddr]) -> StartFuture<'a>;

fn nginx<'a>(dir: &'a Path, listen: SocketAddr, frontends: &'a [SocketAddr]) -> StartFuture<'a> {
    Box::pin(async move {
        let servers: String = frontends.iter().map(|f| format!("server {f};\n")).collect();
        let config = format!(
            "daemon off; worker_processes 1; pid {dir}/nginx/pid; error_log {dir}/nginx/error;\n\
             events {{ worker_connections 1024; }}\n\
             http {{ access_log off; client_body_temp_path {dir}/nginx/b; proxy_temp_path {dir}/nginx/p;\n\
             fastcgi_temp_path {dir}/nginx/f; uwsgi_temp_path {dir}/nginx/u; scgi_temp_path {dir}/nginx/s;\n\
             keepalive_requests 1000000;\n\
             upstream app {{ {servers} keepalive 64; keepalive_requests 1000000; }}\n\
             server {{ listen {listen}; location / {{ proxy_pass http://app; proxy_http_version 1.1;\n\
             proxy_set_header Connection \"\"; proxy_set_header Host $host; }} }} }}\n",
            dir = dir.display(),
        );
        start("nginx", dir, &config, &["-c"], listen).await
    })
}

fn haproxy<'a>(dir: &'a Path, listen: SocketAddr, frontends: &'a [SocketAddr]) -> StartFuture<'a> {
    Box::pin(async move {
        let servers: String = frontends
            .iter()
            .enumerate()
            .map(|(index, address)| format!("  server s{index} {address}\n"))
            .collect();
        let config = format!(
            "global\n  nbthread 1\ndefaults\n  mode http\n  timeout connect 5s\n  timeout client 30s\n  \
             timeout server 30s\nlisten app\n  bind {listen}\n  http-reuse always\n{servers}",
        );
        start("haproxy", dir, &config, &["-db", "-f"], listen).await
    })
}

/// Starts a proxy to compare fleet with, if it is installed, and waits until it responds.
async fn start(
    name: &'static str,
    dir: &Path,
    config: &str,
    flags: &[&str],
    listen: SocketAddr,
) -> Result<Option<Proxy>> {
    let Some(program) = installed(name) else {
        return Ok(None);
    };
    let dir = dir.join(name);
    std::fs::create_dir_all(&dir)?;
    let file = dir.join("config");
    std::fs::write(&file, config)?;
    let child = Command::new(program)
        .args(flags)
        .arg(&file)
        .current_dir(&dir)
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .spawn()
        .with_context(|| format!("starting {name}"))?;
    let mut proxy = Proxy {
        name,
        address: listen,
        processes: Vec::new(),
        child_process: Some(child),
    };
    workload::wait_until_served(listen, &app::host("www"), app::VERSION_PAGE).await?;
    proxy.processes = process::of_node(&dir);
    Ok(Some(proxy))
}

async fn frontends(cluster: &Cluster) -> Result<Vec<SocketAddr>> {
    let all = cluster.api(0)?.frontends(app::APP).await?;
    let www = all.iter().filter(|frontend| frontend.service == "www");
    www.map(|frontend| Ok(frontend.address.parse()?)).collect()
}

/// Returns the CPU time per request in one run.
async fn measure_run(proxy: &Proxy) -> Result<Duration> {
    let cpu_time = || -> Result<Duration> { proxy.processes.iter().map(Process::cpu_time).sum() };
    let before = cpu_time()?;
    let history = workload::burst(
        proxy.address,
        &app::host("www"),
        app::VERSION_PAGE,
        CONNECTIONS,
        REQUESTS,
    )
    .await;
    ensure!(history.failed() == 0, "through {}: {history}", proxy.name);
    let used = cpu_time()?.saturating_sub(before);
    Ok(used / u32::try_from(REQUESTS)?)
}

fn median(mut times: Vec<Duration>) -> Duration {
    times.sort_unstable();
    times.get(times.len() / 2).copied().unwrap_or_default()
}

fn micros(time: Duration) -> f64 {
    time.as_secs_f64() * 1e6
}
