//! An autoscaled service, and samples of its number of frontends.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use fleet_proto::v1;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::MissedTickBehavior;

use crate::api::Api;
use crate::app;
use crate::cluster::Cluster;
use crate::wait;
use crate::workload::{Load, RunningLoad};

/// The service that is scaled.
pub const SERVICE: &str = "www";

pub const MIN: u32 = 2;
pub const MAX: u32 = 10;

/// The target of requests per second per frontend.
pub const RPS: u32 = 50;

/// A page that holds a lock for 6 ms, so a frontend serves 160 requests per second with almost no
/// CPU time. An overload shows as queueing, which ends when the service has scaled up.
pub const PAGE: &str = "/till?ms=6";

/// The manifest of `examples/shop`, scaled by request rate. It also has a CPU target, so that the
/// autoscaler needs the reports of workers, but that target is too high to affect the count.
pub const MANIFEST: &str = "\
services:
  www:
    command: [/usr/bin/python3, -I, -B, shop.py]
    port: 8000
    health: {path: /health, interval: 5, timeout: 2, grace: 20}
    scale:
      min: 2
      max: 10
      targets: {rps: 50, cpu: 1000}
      autoscale: {cooldownPeriod: 10}
";

/// Starts requests for [`PAGE`] through the ingresses of `nodes`.
pub fn load(cluster: &Cluster, nodes: &[usize], rate: u32) -> RunningLoad {
    let ingresses = nodes.iter().map(|node| cluster.nodes[*node].http());
    let load = Load {
        host: app::host(SERVICE),
        path: PAGE.to_owned(),
        ingresses: ingresses.collect(),
        rate,
    };
    load.start()
}

/// Returns the autoscaling state of the service in the active release. Its field `next` is a
/// sentence about the autoscaler's next action.
pub async fn autoscaling_state(api: &Api) -> Result<v1::ScaledService> {
    let response = api.autoscaling(app::APP, "prod").await?;
    let active = response.releases.into_iter().find(|release| release.active);
    let mut services = active.context("no release is active")?.services.into_iter();
    let service = services.find(|service| service.name == SERVICE);
    service.with_context(|| format!("{SERVICE} is not scaled"))
}

/// Waits until the desired count satisfies `passes`.
pub async fn wait_for_desired(
    api: &Api,
    what: &str,
    within: Duration,
    passes: impl Fn(u32) -> bool,
) -> Result<()> {
    wait::until_within(what, within, async || {
        let state = autoscaling_state(api).await?;
        ensure!(
            passes(state.desired),
            "the desired count is {}: {}",
            state.desired,
            state.next
        );
        Ok(())
    })
    .await
}

/// One sample of the service, summed over all releases that are loaded (started, but not
/// necessarily active).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Count {
    pub at: Instant,
    /// The desired count of all releases together. Outside a rollout there is only one release.
    pub desired: u32,
    pub healthy: u32,
    /// Whether a rollout is in progress.
    pub rolling: bool,
}

impl Count {
    /// Whether `desired` is between [`MIN`] and [`MAX`]. During a rollout, the default settings
    /// allow half the minimum and twice the maximum.
    fn within_bounds(&self) -> bool {
        match self.rolling {
            false => (MIN..=MAX).contains(&self.desired),
            true => (MIN.div_ceil(2)..=2 * MAX).contains(&self.desired),
        }
    }
}

/// Takes samples until [`CountSampler::stop`] is called.
#[derive(Debug)]
pub struct CountSampler {
    samples: Arc<Mutex<Vec<Count>>>,
    stop: watch::Sender<bool>,
    task: JoinHandle<()>,
}

const INTERVAL: Duration = Duration::from_millis(100);

impl CountSampler {
    /// Takes each sample from the first node in `apis` that responds, and skips it if none does.
    pub fn watch(apis: Vec<Api>) -> CountSampler {
        let samples = Arc::<Mutex<Vec<Count>>>::default();
        let (stop, mut stop_receiver) = watch::channel(false);
        let shared = Arc::clone(&samples);
        let task = tokio::spawn(async move {
            let mut ticks = tokio::time::interval(INTERVAL);
            ticks.set_missed_tick_behavior(MissedTickBehavior::Skip);
            loop {
                let sample = tokio::select! {
                    _ = ticks.tick() => sample(&apis).await,
                    _ = stop_receiver.changed() => return,
                };
                let mut shared = shared.lock().unwrap_or_else(PoisonError::into_inner);
                shared.extend(sample);
            }
        });
        CountSampler {
            samples,
            stop,
            task,
        }
    }

    pub fn so_far(&self) -> Vec<Count> {
        let samples = self.samples.lock().unwrap_or_else(PoisonError::into_inner);
        samples.clone()
    }

    /// Returns all samples. Fails if there are none, or if a count was out of bounds.
    pub async fn stop(self) -> Result<Vec<Count>> {
        self.stop.send_replace(true);
        self.task.await?;
        let samples = self.samples.lock().unwrap_or_else(PoisonError::into_inner);
        ensure!(!samples.is_empty(), "no node responded to the sampler");
        for count in samples.iter() {
            ensure!(count.within_bounds(), "out of bounds: {count:?}");
        }
        Ok(samples.clone())
    }
}

/// Returns the sequence of desired counts without consecutive duplicates.
pub fn steps(samples: &[Count]) -> Vec<u32> {
    let mut steps: Vec<u32> = samples.iter().map(|count| count.desired).collect();
    steps.dedup();
    steps
}

async fn sample(apis: &[Api]) -> Option<Count> {
    for api in apis {
        let Ok(environment) = api.environment(app::APP, "prod").await else {
            continue;
        };
        let services = environment
            .releases
            .iter()
            .flat_map(|release| &release.services);
        let services: Vec<_> = services.filter(|s| s.name == SERVICE).collect();
        return Some(Count {
            at: Instant::now(),
            desired: services.iter().map(|service| service.desired).sum(),
            healthy: services.iter().map(|service| service.healthy).sum(),
            rolling: environment.rollout.is_some(),
        });
    }
    None
}
