//! `./dev bench data`: moves a database and a volume under writes, and backs them up twice.
//! docs/benchmarks.md describes the measurements.

mod app;
pub(crate) mod memory;
mod rsync;
mod writer;

use std::time::Instant;

use anyhow::{Context as _, Result, ensure};
use clap::Parser;
use serde_json::Value;

use self::app::{App, Data};
use self::memory::Peaks;
use self::writer::Writer;
use crate::cli::Cli;
use crate::cluster::Cluster;
use crate::images::{self, Registry};
use crate::process::Role;
use crate::programs::installed;
use crate::s3::S3Server;
use crate::{faults, netns, wait};

/// The indexes of the nodes. A third node leads, so the data crosses the network twice.
const LEADER: usize = 0;
const FROM: usize = 1;
const TO: usize = 2;

/// Moves a database and a volume under writes, and backs them up twice.
#[derive(Parser)]
pub struct Options {
    /// 1 is 1 GB in PostgreSQL and 100,000 files
    #[arg(long, default_value_t = 1.0)]
    scale: f64,
    /// The rate of each node's link in each direction
    #[arg(long, value_name = "MBIT/S", default_value_t = 1000, value_parser = clap::value_parser!(u32).range(1..))]
    rate: u32,
    /// Leave out the backups, which need about 8 GB of disk space at scale 1
    #[arg(long)]
    no_backup: bool,
}

/// Runs the benchmark in a new network namespace. `arguments` begin with the subcommand.
pub async fn run(arguments: &[String], mut print: impl FnMut(&str)) -> Result<()> {
    let options = Options::parse_from(arguments);
    ensure!(
        (0.001..=100.0).contains(&options.scale),
        "--scale must be from 0.001 to 100"
    );
    images::check_machine()?;
    installed("rsync").context("rsync is not installed")?;
    for image in app::IMAGES {
        images::base_image(image)?;
    }
    if netns::rerun_isolated(&Vec::from_iter(arguments.iter().map(String::as_str)))? {
        return Ok(());
    }
    let cluster = Cluster::start_in_namespaces(3).await?;
    let registry = Registry::start_mirror(&cluster, app::IMAGES[0]).await?;
    registry.add_base(app::IMAGES[1])?;
    let _forwarding = cluster.lan()?.forward(registry.address())?;
    let app = App::deploy(&cluster, FROM, options.scale).await?;
    // The deploy has drained the other nodes, which has made the source the leader.
    wait::until("the first node to lead", async || {
        let leader = cluster.wait_until_ready().await?;
        if leader != LEADER {
            faults::kill(&cluster.nodes[leader], Role::Control).await?;
        }
        ensure!(leader == LEADER, "another node was elected");
        Ok(())
    })
    .await?;
    cluster.lan()?.limit_rate(options.rate)?;
    print(&format!(
        "data: moves from node2 to node3 under {} writes per second; links of {} Mbit/s",
        writer::RATE,
        options.rate
    ));
    for data in &app.data {
        measure_move(&cluster, &app, data, &mut print).await?;
    }
    if !options.no_backup {
        measure_backups(&cluster, &mut print).await?;
    }
    cluster.end()
}

async fn measure_move(
    cluster: &Cluster,
    app: &App,
    data: &Data,
    print: &mut impl FnMut(&str),
) -> Result<()> {
    let writer = Writer::start(data.site.clone());
    let baseline = rsync::copy(cluster, FROM, TO, &data.directory).await?;
    writer.stop().await?;

    let (writer, peaks) = (Writer::start(data.site.clone()), Peaks::start(cluster)?);
    writer.wait_for_acknowledgements().await?;
    let (began, to) = (Instant::now(), &cluster.nodes[TO].name);
    run_long(&app.cli, &["volumes", "move", data.name, "--to", to]).await?;
    let (seconds, rsync_seconds) = (began.elapsed().as_secs_f64(), baseline.took.as_secs_f64());
    writer.wait_for_acknowledgements().await?;
    let writes = writer.stop().await?;
    ensure!(
        app::find(&cluster.nodes[TO], data.marker).is_ok(),
        "{} has not moved",
        data.name
    );

    print(&format!(
        "{}: {} MB in {} files",
        data.title,
        baseline.bytes / 1_000_000,
        baseline.files
    ));
    print(&format!(
        "  longest pause of writes  {:.2} s (goal 5); {} acknowledged, none lost, {} failed",
        writes.longest_pause.as_secs_f64(),
        writes.acknowledged,
        writes.errors.len()
    ));
    if let Some(error) = writes.errors.first() {
        print(&format!(
            "  first failure            {:?}",
            error.to_string()
        ));
    }
    print(&format!(
        "  duration                 {seconds:.1} s, rsync {rsync_seconds:.1} s, ratio {:.2} (goal 1.5)",
        seconds / rsync_seconds
    ));
    print(&format!("  MB before and at peak    {}", peaks.stop()));
    Ok(())
}

async fn measure_backups(cluster: &Cluster, print: &mut impl FnMut(&str)) -> Result<()> {
    let server = S3Server::start()
        .await?
        .context("the backups need rclone")?;
    let _forwarding = cluster.lan()?.forward(server.address())?;
    let (cli, peaks) = (server.with_keys(&cluster.cli), Peaks::start(cluster)?);
    let (url, endpoint) = (server.url(), server.endpoint());
    run_long(
        &cli,
        &["cluster", "backup", "bucket", &url, "--endpoint", &endpoint],
    )
    .await?;
    let first = server.stored_bytes();
    let output = run_long(&cli, &["cluster", "backup", "now", "-o", "json"]).await?;
    let reported = serde_json::from_str::<Value>(&output)?["uploaded_bytes"].as_u64();
    // Pruning could hide an upload from the server's figure.
    let second = server.stored_bytes().saturating_sub(first);
    let second = second.max(reported.context("the backup reports no uploaded bytes")?);
    print("off-site backups, each with new snapshots");
    print(&format!(
        "  second, without changes  {} kB of {} MB: {:.3} % (goal 1)",
        second / 1000,
        first / 1_000_000,
        100.0 * second as f64 / first as f64
    ));
    print(&format!("  MB before and at peak    {}", peaks.stop()));
    Ok(())
}

/// Runs a command without the deadline of [`Cli::run`], and returns its standard output.
async fn run_long(cli: &Cli, arguments: &[&str]) -> Result<String> {
    let output = cli.command(arguments)?.output().await?;
    let errors = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "fleet {arguments:?}: {errors}");
    Ok(String::from_utf8(output.stdout)?)
}
