//! Runs the benchmarks of `./dev bench` and prints their results. `./dev help` lists them.

#![allow(
    clippy::print_stdout,
    clippy::print_stderr,
    reason = "the output is the result"
)]

use std::path::PathBuf;

use anyhow::{Context as _, Result, bail};
use clap::Parser;
use fleet_cluster_tests::programs::installed;
use fleet_cluster_tests::{
    commits_bench, costs, dashboard_bench, data_bench, durable, failover, idle_bench, images,
    images_bench, ingress_bench, logs_bench, mirror_bench, netns, peers, planning, releases,
    scale_bench, scheduler_bench, team_bench,
};
use fleet_sim::campaign::{self, Campaign};
use fleet_sim::contender::Contender;
use fleet_sim::report::{self, defaults, plot, variance};

/// The load generators allocate for each request.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// The name of the last row that the `ingress` subcommand prints.
const SWITCHING: &str = "1,000 route switches per minute";
/// The default number of trials of `failover`.
const TRIALS: usize = 30;

#[tokio::main]
async fn main() -> Result<()> {
    match std::env::args().nth(1).as_deref() {
        Some("planning") => planning::measure(|line| println!("{line}")),
        Some("failover") => failovers().await,
        Some("commits") => commits().await,
        Some("cache") => Box::pin(ingress_bench::cache::measure(|line| println!("{line}"))).await,
        Some("costs") => Box::pin(costs::check(|line| println!("{line}"))).await,
        Some("queries") => Box::pin(durable::query_bench::measure(|it| println!("{it}"))).await,
        Some("dashboard") => dashboard_bench::measure().await,
        Some("team") => team_bench::measure(|line| println!("{line}")).await,
        Some("autoscale") => autoscale(),
        Some("ingress") => Box::pin(ingress()).await,
        Some("overload") => {
            let plot = std::env::args().nth(2).map(PathBuf::from);
            Box::pin(ingress_bench::overload::measure(plot.as_deref(), |it| {
                println!("{it}")
            }))
            .await
        }
        Some("releases") => releases::measure(|line| println!("{line}")).await,
        Some("restores") => {
            let size = std::env::args().nth(2).map_or(Ok(1.0), |it| it.parse());
            let size = size.context("the size in GB")?;
            Box::pin(durable::restore_bench::measure(size, |it| println!("{it}"))).await
        }
        Some("mirrors") => Box::pin(mirrors()).await,
        Some("idle") => idle().await,
        Some("scale") => {
            let workers = std::env::args()
                .nth(2)
                .map_or(Ok(1_000), |it| it.parse())
                .context("the number of workers")?;
            let is_brief = std::env::args().nth(3).is_some_and(|it| it == "brief");
            Box::pin(scale_bench::measure(workers, is_brief, |it| {
                println!("{it}")
            }))
            .await
        }
        Some("scheduler") => {
            let filter = std::env::args().nth(2).unwrap_or_default();
            Box::pin(scheduler_bench::measure(&filter, |it| println!("{it}"))).await
        }
        Some("images") => container_images().await,
        Some("data") => Box::pin(data()).await,
        Some("logs") => logs().await,
        _ => bail!("name a benchmark; ./dev help lists them"),
    }
}

async fn mirrors() -> Result<()> {
    images::check_machine()?;
    let arguments = Vec::from_iter(std::env::args().skip(1));
    let arguments = Vec::from_iter(arguments.iter().map(String::as_str));
    let cases = match arguments[1..] {
        [] => vec![("files", 100_000), ("sqlite", 100)],
        [store, size] => vec![(store, size.parse().context("the size")?)],
        _ => bail!("name a store and a size, as in: mirrors sqlite 1000"),
    };
    for image in ["python:3.11", "mariadb:11.4"] {
        images::base_image(image)?;
    }
    if !netns::rerun_isolated(&arguments)? {
        for (store, size) in cases {
            Box::pin(mirror_bench::measure(store, size, |it| println!("{it}"))).await?;
        }
    }
    Ok(())
}

async fn idle() -> Result<()> {
    println!("idle: a node with all roles and no apps, for 30 s; goals: 70 MB, 0.5 % of a core");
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
    /// Run only this recorded load, a CSV file with a header and the columns minute and requests
    #[arg(long, value_name = "FILE")]
    trace: Option<PathBuf>,
}

/// Prints the full report of the autoscaling simulator.
fn autoscale() -> Result<()> {
    let options = AutoscaleOptions::parse_from(std::env::args().skip(1));
    if let Some(file) = &options.trace {
        return recorded_load(file, &options);
    }
    println!("{}", defaults::table(&defaults::generated(options.seed)));
    println!("{}", defaults::database_table(options.seed));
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

fn recorded_load(file: &std::path::Path, options: &AutoscaleOptions) -> Result<()> {
    let context = || format!("cannot read {}", file.display());
    let csv = std::fs::read_to_string(file).with_context(context)?;
    let trace = defaults::recorded(&csv, options.seed).map_err(anyhow::Error::msg);
    let trace = trace.with_context(context)?;
    let rows = [trace.clone(), trace.for_waiting_app()].map(|trace| {
        let results = defaults::compare(&trace);
        (trace, results)
    });
    print!("{}", defaults::table(&rows));
    if let Some(dir) = &options.plots {
        std::fs::create_dir_all(dir)?;
        for (trace, results) in &rows {
            let path = dir.join(format!("recorded-{}.svg", trace.app.name()));
            std::fs::write(path, plot::of_defaults(trace, results))?;
        }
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
        let ratio = row.ratio.map(|it| format!("  ({it:.2} x)"));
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
    println!(
        "commits: CPU time of three servers per commit; fleet with TLS, etcd without and with TLS and a user"
    );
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
