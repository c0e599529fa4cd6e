//! The time from a one-line change until a second node serves it: `fleet deploy` compared with
//! buildah and a registry.

use std::net::{Ipv4Addr, SocketAddr};
use std::process::Stdio;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};

use super::{BASE, add_second_node, median};
use crate::cluster::Cluster;
use crate::images::{Buildah, DEADLINE, Project, Registry, layer_blobs};
use crate::programs::run;
use crate::{wait, workload};

const ROUNDS: usize = 5;

/// Simulates an app's dependencies: 500 MB in 2,000 files that compress to a third.
const DEPENDENCIES: &str = "RUN mkdir /deps && for i in $(seq 2000); do \
    { dd if=/dev/urandom bs=80000 count=1; dd if=/dev/zero bs=170000 count=1; } >/deps/$i 2>/dev/null; done";

struct Sample {
    seconds: f64,
    /// All bytes on loopback, including heartbeats and polling.
    traffic: f64,
}

pub(super) async fn measure(
    cluster: &mut Cluster,
    registry: &Registry,
    app: &Project,
) -> Result<Vec<String>> {
    app.replace("Dockerfile", "COPY", &format!("{DEPENDENCIES}\nCOPY"))?;
    app.append(
        "convox.yml",
        "    scale: 1\n    nodeSelectorLabels: {role: run}\n",
    )?;
    // Builds before the second node joins, so that the first node has the layer cache and therefore
    // runs all later builds.
    app.cli.ok(&["build"]).await?;
    add_second_node(cluster).await?;
    app.cli.ok(&["releases", "promote"]).await?;
    let baseline = Baseline {
        builder: Buildah::new()?,
        runner: Buildah::new()?,
        base: registry.add_base(BASE)?,
        reference: format!("{}/app", registry.address()),
    };
    baseline.deploy(app, "Hello").await?;
    rustix::fs::sync();

    let before = layer_blobs(&cluster.nodes)?;
    let (mut fleet_samples, mut baseline_samples, mut builds) =
        (Vec::new(), Vec::new(), Vec::new());
    for round in 0..ROUNDS {
        let page = format!("version {round}");
        app.write("public/index.html", &page)?;
        let finish = start_sample()?;
        let served = async { app.expect_page(&page).await.and_then(|()| finish()) };
        fleet_samples.push(tokio::try_join!(served, app.deploy())?.0);
        app.wait_for_healthy(1).await?;
        let (sample, build) = baseline.deploy(app, &page).await?;
        baseline_samples.push(sample);
        builds.push(build.as_secs_f64());
    }
    let mut new = layer_blobs(&cluster.nodes)?;
    new.retain(|name, _| !before.contains_key(name));

    let seconds = |samples: &[Sample]| median(samples.iter().map(|sample| sample.seconds));
    let row = |name: &str, samples: &[Sample]| {
        let kilobytes = median(samples.iter().map(|sample| sample.traffic)) / 1e3;
        format!(
            "{name:<32} {:.2} s, {kilobytes:.0} kB of traffic in total",
            seconds(samples)
        )
    };
    Ok(vec![
        format!(
            "a one-line change in a 500 MB image until a second node serves it, median of {ROUNDS}"
        ),
        row("fleet deploy", &fleet_samples),
        row("buildah build, push, pull, run", &baseline_samples),
        format!("{:<32} {:.2} s", "buildah build alone", median(builds)),
        format!(
            "ratio {:.2}",
            seconds(&fleet_samples) / seconds(&baseline_samples)
        ),
        format!(
            "{ROUNDS} deploys stored {} layers, {} bytes in total",
            new.len(),
            new.values().sum::<u64>()
        ),
    ])
}

/// The workflow that fleet is compared with: two image stores with a registry between them.
struct Baseline {
    builder: Buildah,
    runner: Buildah,
    base: String,
    reference: String,
}

impl Baseline {
    /// Builds, pushes, pulls and runs the image until it serves `page`. Returns the measurement,
    /// and the time of the build alone.
    async fn deploy(&self, app: &Project, page: &str) -> Result<(Sample, Duration)> {
        let finish = start_sample()?;
        let destination = format!("docker://{}", self.reference);
        let build = self.builder.publish(&app.dir, &self.base, &destination)?;
        let pull = ["from", "--name=web", "--pull-always", "--tls-verify=false"];
        run(self.runner.command(&pull).arg(&self.reference))?;
        // The container ends when its standard input is closed, which `container.wait` does.
        let start = ["run", "--network=host", "web", "sh", "-c", "nginx && cat"];
        let mut start = self.runner.command(&start);
        let mut container = start.stdin(Stdio::piped()).stdout(Stdio::null()).spawn()?;
        let address = SocketAddr::from((Ipv4Addr::LOCALHOST, 80));
        let sample = wait::until_within("the baseline to serve", DEADLINE, async || {
            let exchange = workload::get(address, "localhost", "/").await;
            let body = exchange.body().unwrap_or_default();
            ensure!(body.contains(page), "{exchange:?}");
            finish()
        })
        .await;
        container.wait()?;
        run(&mut self.runner.command(&["rm", "web"]))?;
        Ok((sample?, build))
    }
}

/// Starts a measurement, and returns the function that ends it.
fn start_sample() -> Result<impl Fn() -> Result<Sample>> {
    let (began, before) = (Instant::now(), loopback_bytes()?);
    Ok(move || {
        Ok(Sample {
            seconds: began.elapsed().as_secs_f64(),
            traffic: loopback_bytes()? - before,
        })
    })
}

fn loopback_bytes() -> Result<f64> {
    let table = std::fs::read_to_string("/proc/net/dev")?;
    let bytes = table
        .lines()
        .find_map(|line| line.trim().strip_prefix("lo:")?.split_whitespace().next());
    Ok(bytes.context("no loopback device")?.parse()?)
}
