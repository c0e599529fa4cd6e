//! Periodically counts the frontends of a service in the environment `prod` through the API.

use std::time::Duration;

use anyhow::{Context as _, Result};
use fleet_proto::v1::ProcessStatus;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::MissedTickBehavior;

use crate::api::Api;

pub const INTERVAL: Duration = Duration::from_millis(100);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Sample {
    /// Frontends that are healthy and receive requests.
    pub healthy: usize,
    /// All frontends that have not ended and are not lost, including those that start or stop.
    pub total: usize,
}

/// Takes samples until [`Sampler::stop`] is called.
#[derive(Debug)]
pub struct Sampler {
    stop: watch::Sender<bool>,
    task: JoinHandle<Vec<Sample>>,
}

impl Sampler {
    /// Takes each sample from the first node in `apis` that responds, and skips it if none does.
    pub fn start(apis: Vec<Api>, app: &str, service: &str) -> Sampler {
        let (stop, mut stop_receiver) = watch::channel(false);
        let (app, service) = (app.to_owned(), service.to_owned());
        let task = tokio::spawn(async move {
            let mut samples = Vec::new();
            let mut ticks = tokio::time::interval(INTERVAL);
            ticks.set_missed_tick_behavior(MissedTickBehavior::Skip);
            loop {
                tokio::select! {
                    _ = ticks.tick() => samples.extend(sample(&apis, &app, &service).await),
                    _ = stop_receiver.changed() => return samples,
                }
            }
        });
        Sampler { stop, task }
    }

    pub async fn stop(self) -> Result<Vec<Sample>> {
        // Sending fails only if the task has panicked, which the join reports.
        let _ = self.stop.send(true);
        Ok(self.task.await?)
    }
}

/// Returns the lowest number of healthy frontends and the highest total.
pub fn extremes(samples: &[Sample]) -> Result<(usize, usize)> {
    let healthy = samples.iter().map(|sample| sample.healthy).min();
    let total = samples.iter().map(|sample| sample.total).max();
    healthy
        .zip(total)
        .context("no node responded to the sampler")
}

async fn sample(apis: &[Api], app: &str, service: &str) -> Option<Sample> {
    for api in apis {
        let Ok(frontends) = api.frontends(app).await else {
            continue;
        };
        let statuses: Vec<ProcessStatus> = frontends
            .iter()
            .filter(|frontend| frontend.service == service && frontend.environment == "prod")
            .map(|frontend| frontend.status())
            .collect();
        let count = |matches_status: fn(ProcessStatus) -> bool| {
            statuses
                .iter()
                .filter(|status| matches_status(**status))
                .count()
        };
        return Some(Sample {
            healthy: count(|status| status == ProcessStatus::Running),
            total: count(|status| {
                !matches!(
                    status,
                    ProcessStatus::Complete | ProcessStatus::Failed | ProcessStatus::Lost
                )
            }),
        });
    }
    None
}
