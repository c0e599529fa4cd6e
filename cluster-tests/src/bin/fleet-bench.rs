//! `./dev bench` measures the CPU time per request of the ingress and of the installed proxies, the
//! latency of commands, and the cost of planning. `./dev help` lists the subcommands.
//!
//! Wall time is unreliable on a shared machine, so proxies are compared by CPU time per request.
//! They serve the same frontends in alternating runs (A B B A).

#![allow(
    clippy::print_stdout,
    clippy::print_stderr,
    reason = "the output is the result"
)]

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use clap::Parser;
use fleet_cluster_tests::app::{self, Shop};
use fleet_cluster_tests::cluster::Cluster;
use fleet_cluster_tests::process::{self, Process, Role};
use fleet_cluster_tests::programs::installed;
use fleet_cluster_tests::{
    binaries, commits_bench, dashboard_bench, data_bench, durable, failover, idle_bench, images,
    images_bench, ingress_bench, logs_bench, netns, peers, planning, releases, scale_bench,
    scheduler_bench, team_bench, workload,
};
use fleet_proto::v1;
use fleet_sim::campaign::{self, Campaign};
use fleet_sim::contender::Contender;
use fleet_sim::report::{self, plot, variance};

/// Simulated nodes use the allocator of real ones.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Requests per run. At about 30 us each, a run spans dozens of the kernel's 10 ms ticks.
const REQUESTS: usize = 20_000;
const CONNECTIONS: usize = 32;
const ABBA_ROUNDS: usize = 2;
const COMMANDS: u32 = 200;
/// The name of the last row that the `ingress` subcommand prints.
const SWITCHING: &str = "1,000 route switches per minute";
/// The default number of trials of `failover`.
const TRIALS: usize = 30;

#[tokio::main]
async fn main() -> Result<()> {
    match std::env::args().nth(1).as_deref() {
        Some("planning") => return planning_cost(),
        Some("failover") => return failovers().await,
        Some("commits") => return commits().await,
        Some("dashboard") => return dashboard_bench::measure().await,
        Some("team") => return team_bench::measure(|line| println!("{line}")).await,
        Some("autoscale") => return autoscale(),
        Some("ingress") => return Box::pin(ingress()).await,
        Some("releases") => return releases::measure(|line| println!("{line}")).await,
        Some("idle") => return idle().await,
        Some("scale") => {
            let workers = std::env::args()
                .nth(2)
                .map_or(Ok(1_000), |it| it.parse())
                .context("the number of workers")?;
            return Box::pin(scale_bench::measure(workers, |it| println!("{it}"))).await;
        }
        Some("scheduler") => {
            let filter = std::env::args().nth(2).unwrap_or_default();
            return Box::pin(scheduler_bench::measure(&filter, |it| println!("{it}"))).await;
        }
        Some("images") => return container_images().await,
        Some("data") => return Box::pin(data()).await,
        Some("logs") => return logs().await,
        _ => {}
    }
    let cluster = Cluster::start(3).await?;
    Shop::deploy(&cluster, "one").await?;
    proxies(&cluster).await?;
    commands(&cluster).await?;
    cluster.end()?;
    planning_cost()
}

async fn idle() -> Result<()> {
    println!("idle: a node with all roles and no apps, for 30 s; goals: 100 MB, 0.5 % of a core");
    for (nodes, title) in [(1, "one node"), (3, "mean of three")] {
        println!("  {title:<16} {:>12} {:>12}", "PSS in MB", "% of a core");
        let (mut memory, mut cpu) = (0.0, 0.0);
        for (role, usage) in idle_bench::run(nodes).await? {
            let name = format!("{role:?}").to_lowercase();
            println!(
                "    {name:<14} {:>12.1} {:>12.2}",
                usage.memory_mb, usage.percent_of_core
            );
            (memory, cpu) = (memory + usage.memory_mb, cpu + usage.percent_of_core);
        }
        println!("    {:<14} {memory:>12.1} {cpu:>12.2}", "total");
    }
    println!("  The three nodes share the pages of one program, which separate machines cannot.");
    Ok(())
}

async fn data() -> Result<()> {
    let arguments = Vec::from_iter(std::env::args().skip(1));
    data_bench::run(&arguments, |line| println!("{line}")).await
}

async fn logs() -> Result<()> {
    let lines = match std::env::args().nth(2) {
        Some(number) => number.parse().context("the number of lines")?,
        None => 1_000_000,
    };
    println!("logs: {lines} lines of 200 bytes, 50,000 per second; figures per million lines");
    println!(
        "  {:<18} {:>14} {:>10} {:>10}",
        "", "collector CPU", "app CPU", "disk"
    );
    let scale = 1e6 / f64::from(lines);
    logs_bench::run(lines, |name, cost| match cost {
        Some(cost) => println!(
            "  {name:<18} {:>12.2} s {:>8.2} s {:>7.0} MB",
            cost.collector.as_secs_f64() * scale,
            cost.app.as_secs_f64() * scale,
            cost.disk_bytes as f64 * scale / 1e6,
        ),
        None => println!("  {name:<18} SKIPPED: needs root and the systemd package"),
    })
    .await
}

/// Prints how the instruction count of a plan grows with the number of frontends.
fn planning_cost() -> Result<()> {
    let program = binaries::example("plan_cost")?;
    println!("planning: instructions of one plan in the middle of a rolling update");
    let mut before = None;
    for frontends in planning::SIZES {
        let Some(count) = planning::instructions(&program, &[frontends])? else {
            println!("  (counting instructions needs valgrind, which is not installed)");
            return Ok(());
        };
        let growth = before.map(|before| format!("{:>6.2} x", count as f64 / before as f64));
        println!(
            "  {frontends:>6} frontends {count:>12} {}",
            growth.unwrap_or_default()
        );
        before = Some(count);
    }
    autoscaling_cost(&program.with_file_name("scaling_cost"))
}

/// Prints how the cost of autoscaling grows with the number of services that must be scaled up.
fn autoscaling_cost(program: &Path) -> Result<()> {
    let (services, mut idle) = (planning::SERVICES, None);
    println!("planning: instructions and CPU time of one plan for {services} services with ten");
    println!("frontends each, by the number of services that need to scale up");
    for changed in planning::CHANGED {
        let sizes = [services, changed];
        let cpu = planning::cpu(program, &sizes)?;
        let count = planning::instructions(program, &sizes)?;
        let above_idle = |count: u64| count.saturating_sub(*idle.get_or_insert(count));
        let per_service = count.map(above_idle).filter(|_| changed > 0);
        let per_service = per_service.map(|extra_instructions| {
            format!("{:>9} each", extra_instructions / u64::from(changed))
        });
        println!(
            "  {changed:>6} changed {:>13} {:>7.1} ms {}",
            count.unwrap_or_default(),
            cpu.as_secs_f64() * 1000.0,
            per_service.unwrap_or_default()
        );
    }
    Ok(())
}

/// Compares autoscalers under simulated load.
#[derive(Parser)]
struct AutoscaleOptions {
    /// The first of three seeds
    #[arg(long, default_value_t = campaign::SEED)]
    seed: u64,
    /// Write an SVG plot of each load to this directory
    #[arg(long, value_name = "DIR")]
    plots: Option<PathBuf>,
    /// Also run 30 other seeds, to show how much the results vary
    #[arg(long)]
    variance: bool,
}

/// Prints the full report of the autoscaling simulator.
fn autoscale() -> Result<()> {
    let options = AutoscaleOptions::parse_from(std::env::args().skip(1));
    let seeds = campaign::seeds(options.seed);
    let results = Campaign::run(&seeds, &Contender::ALL);
    println!("{}", report::full(&results));
    let set_points = Campaign::run(&seeds, &Contender::set_points());
    print!("{}", report::set_points(&set_points));
    if let Some(dir) = options.plots {
        std::fs::create_dir_all(&dir)?;
        for (name, svg) in plot::plots(&results) {
            std::fs::write(dir.join(name), svg)?;
        }
    }
    if options.variance {
        let seeds: Vec<u64> = campaign::VARIANCE_SEEDS.collect();
        let results = Campaign::run(&seeds, &variance::ALL);
        print!("\n{}", variance::variance(&results));
    }
    Ok(())
}

/// Measures the recovery from the loss of the leader in wall time, because that is what users wait
/// for. The compared clusters alternate, and the load average is printed with the result.
async fn failovers() -> Result<()> {
    let trials = match std::env::args().nth(2) {
        Some(number) => number.parse().context("the number of trials")?,
        None => TRIALS,
    };
    let etcd = installed("etcd");
    println!("failover: kill -9 of the leader until the next acknowledged write, {trials} trials");
    println!(
        "  three nodes on one disk; each row shows the heartbeat and the range of the election timeout"
    );
    let results = failover::trials(trials, etcd.as_deref(), |trial| {
        eprint!("\r  trial {trial} of {trials}");
    });
    let results = results.await?;
    eprintln!();
    println!(
        "  {:<49} {:>9} {:>9} {:>9} {:>9}",
        "", "min", "p50", "p90", "max"
    );
    for times_row in &results {
        println!("{times_row}");
    }
    if etcd.is_none() {
        println!("  (etcd is not installed)");
    }
    Box::pin(durable::bench::measure(trials, |it| println!("{it}"))).await?;
    print_load();
    Ok(())
}

/// Prints medians and, in parentheses, the ratio of fleet to the best other proxy.
async fn ingress() -> Result<()> {
    let filter = std::env::args().nth(2).unwrap_or_default();
    println!("ingress: ./dev bench ingress {filter}");
    println!("  one worker thread each; the release build of fleet");
    let mut has_header = false;
    ingress_bench::measure(&filter, |row, names| {
        if !std::mem::replace(&mut has_header, true) {
            let names: String = names.iter().map(|name| format!("{name:>10}")).collect();
            println!("  {:<52} {:<18}{names}", "", "");
        }
        let format_median = |median: &Option<f64>| match median {
            Some(median) => format!("{median:>10.2}"),
            None => format!("{:>10}", "-"),
        };
        let columns: String = row.medians.iter().map(format_median).collect();
        let peers = row.medians.iter().skip(1).flatten().copied();
        let best = peers.min_by(f64::total_cmp);
        let ratio = row.medians.first().copied().flatten().zip(best);
        let ratio = ratio.map(|(own, best)| format!("  ({:.2} x)", own / best));
        println!(
            "  {:<52} {:<18}{columns}{}",
            row.what,
            row.unit,
            ratio.unwrap_or_default()
        );
    })
    .await?;
    if SWITCHING.contains(&*filter) {
        let result = ingress_bench::switching::measure().await?;
        println!(
            "  {SWITCHING:<52} {:<18}{:>10.2}  ({} at {:.0} per minute, 0 of {} requests failed)",
            "% of a core",
            100.0 * result.share,
            result.switches,
            result.per_minute,
            result.requests
        );
    }
    print_load();
    Ok(())
}

async fn commits() -> Result<()> {
    let filter = std::env::args().nth(2).unwrap_or_default();
    let etcd = installed("etcd").context("etcd is missing; ./dev bench commits installs it")?;
    println!("commits: CPU time of three servers per commit; fleet with TLS, etcd without");
    commits_bench::measure(&etcd, &filter, |line| println!("  {line}")).await?;
    print_load();
    Ok(())
}

fn print_load() {
    let load = std::fs::read_to_string("/proc/loadavg").unwrap_or_default();
    println!("  load average at the end: {}", load.trim());
}

async fn container_images() -> Result<()> {
    let filter = std::env::args().nth(2).unwrap_or_default();
    images::check_machine()?;
    images::base_image(images_bench::BASE)?;
    images::base_image(peers::BASE)?;
    if netns::rerun_isolated(&["images", &filter])? {
        return Ok(());
    }
    images_bench::measure(&filter, |line| println!("{line}")).await?;
    print_load();
    Ok(())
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
