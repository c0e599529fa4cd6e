//! Samples the resource usage of frontends, keeps their priorities current, and reads the capacity
//! of the machine.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use fleet_container::sockets::listen_queues;
use fleet_proto::internal as wire;
use tokio::sync::watch;
use tokio::time::{MissedTickBehavior, interval};

use super::{
    error::{RuntimeError, error_chain},
    reconcile::{StatusMap, View},
    runtime::Runtime,
};
use fleet_local::clock;
use fleet_model::ids::FrontendId;

/// The sampling interval. It is short, because the autoscaler must react to a tenfold load within
/// six seconds (the "panic window" of Knative's autoscaler).
const INTERVAL: Duration = Duration::from_secs(1);
/// Every fifth sample includes the frontends that are not autoscaled. The history needs one in 10 s.
const COMPLETE_EVERY: u32 = 5;

/// The number of frontends per request to the supervisor, their parent process, which measures
/// them. It has one thread and needs 32 µs per frontend, so a request delays the starting and
/// stopping of processes by 2 ms at most.
const BATCH: usize = 64;

/// Publishes the usage of all running frontends until the receiver is dropped. A slow receiver
/// skips samples.
pub(crate) fn sample(
    runtime: Arc<Runtime>,
    views: watch::Receiver<View>,
) -> watch::Receiver<wire::WorkerUsage> {
    let (publish, readings) = watch::channel(wire::WorkerUsage::default());
    tokio::spawn(async move {
        let mut ticks = interval(INTERVAL);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        for number in (0..COMPLETE_EVERY)
            .cycle()
            .take_while(|_| !publish.is_closed())
        {
            ticks.tick().await;
            let mut running = running(&views.borrow().statuses);
            let autoscaled = views.borrow().autoscaled.clone();
            let mut memory = None;
            if number > 0 {
                running.retain(|id| autoscaled.binary_search(id).is_ok());
            } else {
                let priorities = views.borrow().priorities.clone();
                let _ = runtime.prioritise(&priorities).await;
                memory = read_memory(&runtime, &running).await;
            }
            if running.is_empty() && memory.is_none() {
                continue;
            }
            match read(runtime.as_ref(), &running).await {
                Ok(mut usage) => {
                    for it in &mut usage.frontends {
                        it.has_fixed_count = autoscaled
                            .binary_search(&FrontendId(it.frontend_id))
                            .is_err();
                    }
                    let servers = views.borrow().servers.clone();
                    read_listen_queues(&runtime, &servers, &mut usage).await;
                    publish.send_replace(wire::WorkerUsage { memory, ..usage });
                }
                // Send nothing, so that the control plane sees a gap instead of zeroes.
                Err(error) => {
                    tracing::debug!(error = %error_chain(&error), "cannot read the usage of frontends")
                }
            }
        }
    });
    readings
}

fn running(statuses: &StatusMap) -> Vec<FrontendId> {
    let running = statuses.values().filter(|status| status.pid.is_some());
    running.map(|status| status.id).collect()
}

/// Samples the frontends. The timestamps are those of the start of the sampling.
async fn read(
    runtime: &Runtime,
    running: &[FrontendId],
) -> Result<wire::WorkerUsage, RuntimeError> {
    let mut usage = wire::WorkerUsage {
        frontends: Vec::with_capacity(running.len()),
        sampled_unix_ms: clock::unix_ms(),
        sampled_boot_ms: clock::BootTime::now().0,
        memory: None,
    };
    for batch in running.chunks(BATCH) {
        usage.frontends.extend(runtime.usage(batch).await?);
    }
    Ok(usage)
}

/// A queue that cannot be read counts as empty.
async fn read_listen_queues(
    runtime: &Runtime,
    servers: &BTreeMap<FrontendId, Option<u16>>,
    usage: &mut wire::WorkerUsage,
) {
    let on_node = match servers.values().any(Option::is_some) {
        true => listen_queues(None).await.unwrap_or_default(),
        false => Vec::new(),
    };
    for frontend in &mut usage.frontends {
        let id = FrontendId(frontend.frontend_id);
        frontend.listen_queue = match servers.get(&id) {
            Some(Some(port)) => on_node
                .iter()
                .filter(|it| it.0 == *port)
                .map(|it| it.1)
                .sum(),
            Some(None) => listen_queues(Some(runtime.keeper_directory(id)))
                .await
                .iter()
                .flatten()
                .map(|it| it.1)
                .sum(),
            None => 0,
        };
    }
}

async fn read_memory(runtime: &Runtime, running: &[FrontendId]) -> Option<wire::WorkerMemory> {
    let mut batches = running.chunks(BATCH);
    let mut all = runtime
        .memory(batches.next().unwrap_or_default())
        .await
        .ok()??;
    for batch in batches {
        all.processes
            .extend(runtime.memory(batch).await.ok()??.processes);
    }
    Some(all)
}

/// Returns the CPU capacity of this machine, in thousandths of a core.
pub(crate) fn cpu_millicores() -> u32 {
    let cores = std::thread::available_parallelism().map_or(1, |cores| cores.get());
    u32::try_from(cores.saturating_mul(1000)).unwrap_or(u32::MAX)
}

pub(crate) fn memory_bytes() -> u64 {
    let info = rustix::system::sysinfo();
    info.totalram.saturating_mul(u64::from(info.mem_unit))
}

#[cfg(test)]
mod tests {
    use prost::Message as _;

    use super::*;

    #[test]
    fn a_reading_of_a_frontend_takes_at_most_24_bytes() {
        let usage = wire::FrontendUsage {
            has_fixed_count: false,
            frontend_id: 1_000_000,
            // Large values: one core for a day, 100 GiB, and more processes than the default limit.
            cpu_usec: 86_400_000_000,
            memory_bytes: 100 << 30,
            processes: 10_000,
            listen_queue: 0,
        };
        let encoded_len = |frontends: usize| {
            let usage = wire::WorkerUsage {
                frontends: vec![usage; frontends],
                sampled_unix_ms: 1_700_000_000_000,
                sampled_boot_ms: 1_000_000_000,
                memory: None,
            };
            usage.encoded_len()
        };
        assert!(
            encoded_len(1000) - encoded_len(0) <= 24 * 1000,
            "{}",
            encoded_len(1000)
        );
        assert!(encoded_len(0) <= 24, "{}", encoded_len(0));
    }
}
