//! Simulated nodes, of which one process can run a thousand.
//!
//! Each joins with a token, gets its own certificate, and opens every connection to the control nodes that
//! a real node opens. Status reports, certificate checks, pings and the search for the leader are the code
//! of `fleetd`. They start no processes, store no orders and do not connect to each other.

mod counts;
mod ingress;
mod join;
mod streams;
mod volumes;
mod worker;

use std::sync::Arc;

use fleet_local::{
    config::Node,
    leader::{self, Backoff, LeaderSearch},
    status, sync, trust,
};
use fleet_model::{cluster::node::Role, status::Source};
use tokio::{
    sync::watch,
    time::{Duration, Instant, sleep},
};
use tonic::Status;

pub use self::{
    counts::{Counters, Counts, Traffic},
    join::Options,
};

/// A control node accepts ten joins per second from one address.
const JOIN_RETRY_DELAY: Duration = Duration::from_millis(40);
const JOIN_TIMEOUT: Duration = Duration::from_secs(60);

/// Joins the nodes one after the other. They run until the runtime ends.
pub async fn start(options: Options, counters: Counters) -> anyhow::Result<()> {
    let workers = options.workers.iter().map(|it| (*it, Role::Worker));
    let ingresses = options.ingresses.iter().map(|it| (*it, Role::Ingress));
    for (number, role) in Vec::from_iter(workers.chain(ingresses)) {
        let began = Instant::now();
        let node = loop {
            match join::join(&options, number, role).await {
                Err(_) if began.elapsed() < JOIN_TIMEOUT => sleep(JOIN_RETRY_DELAY).await,
                result => break result?,
            }
        };
        // A gateway is another process, with its own connections. It takes the size from its table.
        let of_gateway = trust::Trust::load(&node.paths())?;
        of_gateway
            .connections()
            .set_cluster_size(options.cluster_size);
        tokio::spawn(report(node.clone()));
        tokio::spawn(streams::run(node.clone(), of_gateway, counters.clone()));
        tokio::spawn(keep_session(node, counters.clone()));
    }
    Ok(())
}

async fn report(node: Node) {
    let (alarms, control, refusal) = (
        status::Alarms::default(),
        node.control_addresses(),
        watch::Sender::default(),
    );
    let next = || (status::report(&node, &alarms), control.clone());
    tokio::join!(
        status::publish(&node.trust, Source::Agent, next, Arc::default()),
        sync::sync_with_cluster(&node, &refusal)
    );
}

async fn keep_session(node: Node, counters: Counters) {
    let mut search = LeaderSearch::new(
        node.control_addresses()
            .iter()
            .map(ToString::to_string)
            .collect(),
    );
    let (mut backoff, mut worker) = (Backoff::default(), worker::Worker::new(&node, &counters));
    while let Some(address) = search.next_address() {
        let end = match leader::connect(&node.trust, &address, Duration::from_secs(2)).await {
            Ok(channel) if node.settings.roles.has(Role::Worker) => {
                worker.session(channel, &mut backoff).await
            }
            Ok(channel) => ingress::session(&node, channel, &counters, &mut backoff).await,
            Err(error) => Err(Status::unavailable(error.to_string())),
        };
        if !end
            .as_ref()
            .err()
            .and_then(leader::redirect)
            .is_some_and(|it| search.follow(it.to_owned()))
        {
            search.continue_after(&address);
            sleep(backoff.delay() + leader::spread(&node.trust)).await;
        }
    }
}
