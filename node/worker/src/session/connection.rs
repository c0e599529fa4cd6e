//! One session of the worker with the leader, from the first message to its end. The leader sends
//! orders, and the worker sends reports. The reconciler starts and stops frontends to match the
//! orders, and publishes their statuses as a `View`.

use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use fleet_proto::internal as wire;
use fleet_proto::internal::worker_report::Report;
use fleet_proto::internal::worker_sessions_client::WorkerSessionsClient;
use fleet_wire::Wire;
use tokio::sync::{mpsc, watch};
use tokio::time::{MissedTickBehavior, interval, timeout};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Code, Status, Streaming};

use super::heartbeats::Heartbeats;
use super::{Session, changed_statuses};
use crate::builds::{self, AssignedBuild};
use crate::error::error_chain;
use crate::nfs::server::Exports;
use crate::order::Order;
use crate::reconcile::{ApplyError, View};
use crate::report;
use fleet_local::clock::BootTime;
use fleet_local::config::{Endpoint, Peers};
use fleet_local::leader::{self, Backoff};
use fleet_local::signals::StopLock;

/// The interval of heartbeats. The leader declares a node lost after 15 seconds without a report.
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(1);
/// How long a heartbeat waits for a usage sample that is due.
const SAMPLE_JITTER: Duration = Duration::from_millis(50);

/// The timeouts for the connection and for the response to the worker's first message.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);

/// How a session ended.
#[derive(Debug)]
pub(crate) enum SessionEnd {
    /// Another node is the leader.
    Redirected(Endpoint),
    /// No session could be opened.
    Failed(String),
    /// The cluster refuses this node, because it was removed or is a duplicate of another node.
    Refused(String),
    /// An open session failed.
    Broken(String),
}

pub(crate) async fn run_session(
    session: &Session,
    target: &Endpoint,
    backoff: &mut Backoff,
) -> SessionEnd {
    let mut views = session.reconciler.view();
    let initial_view = views.borrow_and_update().clone();
    let (reports, stream) = mpsc::channel(16);
    // The channel is empty, so this cannot fail.
    let _ = reports.try_send(session.hello(&initial_view).await);
    let orders = match open(session, target, ReceiverStream::new(stream)).await {
        Ok(orders) => orders,
        Err(end) => return end,
    };
    tracing::info!(control = %target, "connected to the control plane");
    session.refused.send_replace(None);
    let mut applied_any = false;
    let heartbeats = Mutex::new(Heartbeats::default());
    let address = target.to_string();
    let broken = tokio::select! {
        reason = receive_orders(session, orders, &heartbeats, &mut applied_any) => reason,
        reason = send_reports(session, reports.clone(), &heartbeats, (views, initial_view)) => reason,
        reason = builds::report(session.builds.clone(), &address, &session.trust, reports) => reason,
    };
    if applied_any {
        backoff.reset();
    }
    SessionEnd::Broken(broken)
}

async fn open(
    session: &Session,
    target: &Endpoint,
    reports: ReceiverStream<wire::WorkerReport>,
) -> Result<Streaming<wire::WorkerOrder>, SessionEnd> {
    let channel = leader::connect(&session.trust, &target.to_string(), CONNECT_TIMEOUT)
        .await
        .map_err(|error| SessionEnd::Failed(error_chain(&error)))?;
    // No size limit: the leader's first message lists every frontend of this node with its
    // variables, and would be resent indefinitely if rejected. This is safe because the leader is
    // authenticated.
    let mut client = WorkerSessionsClient::new(channel).max_decoding_message_size(usize::MAX);
    match timeout(RESPONSE_TIMEOUT, client.session(reports)).await {
        Ok(Ok(response)) => Ok(response.into_inner()),
        Ok(Err(status)) => Err(end_from_status(&status)),
        Err(_) => Err(SessionEnd::Failed(
            "timed out waiting for the leader's response".to_owned(),
        )),
    }
}

fn end_from_status(status: &Status) -> SessionEnd {
    match (status.code(), leader::redirect(status).map(str::parse)) {
        (_, Some(Ok(leader))) => SessionEnd::Redirected(leader),
        (Code::PermissionDenied | Code::AlreadyExists, _) => {
            SessionEnd::Refused(status.message().to_owned())
        }
        _ => SessionEnd::Failed(status.message().to_owned()),
    }
}

/// Applies orders until the stream ends. Returns the reason.
async fn receive_orders(
    session: &Session,
    mut orders: Streaming<wire::WorkerOrder>,
    heartbeats: &Mutex<Heartbeats>,
    applied_any: &mut bool,
) -> String {
    let mut control = Vec::new();
    loop {
        let mut order = match orders.message().await {
            Ok(Some(order)) => order,
            Ok(None) => return "the leader ended the session".to_owned(),
            Err(status) => return status.message().to_owned(),
        };
        let builds = order.builds.take();
        let volumes = order.volumes.take();
        let confirmed = order.confirmed;
        let order = match Order::try_from(order) {
            Ok(order) => order,
            Err(error) => return format!("cannot decode an order: {error}"),
        };
        if order.control != control {
            Peers::update(&session.paths, &order.control);
            control.clone_from(&order.control);
        }
        if let Some(orders) = &volumes
            && let Err(error) = session.volumes.found.apply(orders).await
        {
            return format!("cannot take over a volume: {}", error_chain(&error));
        }
        match session.reconciler.apply(order).await {
            Ok(()) => *applied_any = true,
            Err(error @ (ApplyError::StaleOrder(_) | ApplyError::Ended)) => {
                return error.to_string();
            }
        }
        if let Some(orders) = &volumes {
            let claims = orders
                .mirrored
                .iter()
                .map(|id| crate::volume_store::claim(fleet_model::ids::VolumeId(*id)));
            session
                .volumes
                .fences
                .send_modify(|it| it.wanted = claims.collect());
        }
        // `confirmed` is the number of a heartbeat that the leader has acknowledged. It extends the
        // lease. Extend it only after applying the order. Otherwise a singleton that is waiting for
        // the lease could start although this order stops it.
        let lease = confirmed.and_then(|sequence| locked(heartbeats).confirm(sequence));
        if let Some(until) = lease {
            session.reconciler.extend_lease(until);
        }
        if let Some(orders) = volumes {
            session.volumes.deletions.send_replace(orders.delete);
            session.volumes.growths.send_replace(orders.grow);
            session.volumes.releases.send_replace(orders.release);
            session.volumes.found.set_labels(orders.labels);
            session.volumes.exports.send_replace(Exports {
                volumes: orders.export,
                clients: orders.nfs_clients,
            });
        }
        if let Some(orders) = builds {
            let orders = orders
                .builds
                .iter()
                .filter_map(|bytes| AssignedBuild::decode(bytes));
            session.builds.apply(orders.collect());
        }
    }
}

fn next_heartbeat(heartbeats: &Mutex<Heartbeats>, stop_lock: &StopLock) -> Report {
    let is_shutting_down = stop_lock.is_held();
    let sequence = locked(heartbeats).next(BootTime::now());
    Report::Heartbeat(wire::WorkerHeartbeat {
        sequence,
        is_shutting_down,
    })
}

fn locked(heartbeats: &Mutex<Heartbeats>) -> MutexGuard<'_, Heartbeats> {
    heartbeats.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Sends status changes, usage samples and heartbeats until the stream fails. Returns the reason.
async fn send_reports(
    session: &Session,
    reports: mpsc::Sender<wire::WorkerReport>,
    heartbeats: &Mutex<Heartbeats>,
    (mut views, mut sent): (watch::Receiver<View>, View),
) -> String {
    let mut usage = session.usage.clone();
    // Skip the sample from before this session, which may be old.
    usage.mark_unchanged();
    let mut capabilities = session.node.capabilities.clone();
    let mut volumes = session.volumes.report.subscribe();
    if *volumes.borrow() != wire::WorkerVolumes::default() {
        volumes.mark_changed();
    }
    let mut databases = session.databases.clone();
    if !databases.borrow().is_empty() {
        databases.mark_changed();
    }
    let stop_lock = StopLock::open(&session.paths.stop_lock());
    let mut heartbeat = interval(HEARTBEAT_INTERVAL);
    // After a pause of the process, send one heartbeat instead of a burst.
    heartbeat.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        let next = tokio::select! {
            changed = views.changed() => match changed {
                Ok(()) => {
                    let view = views.borrow_and_update().clone();
                    let frontends = changed_statuses(&sent, &view);
                    sent = view;
                    if frontends.is_empty() {
                        continue;
                    }
                    Report::Observed(wire::FrontendsObserved { frontends })
                }
                Err(_) => return "the reconciler has ended".to_owned(),
            },
            Ok(()) = usage.changed() => {
                let latest = usage.borrow_and_update().clone();
                // Drop the sample if the queue is full. The values are counters, so the next sample
                // covers it.
                if let Ok(permit) = reports.try_reserve() {
                    permit.send(report::message(Report::Usage(latest)));
                }
                // The heartbeat shares the packet of the sample, and so one wake-up of the leader.
                heartbeat.reset_after(HEARTBEAT_INTERVAL + SAMPLE_JITTER);
                next_heartbeat(heartbeats, &stop_lock)
            }
            Ok(()) = capabilities.changed() => {
                let capabilities = capabilities.borrow_and_update().clone();
                Report::Capabilities(wire::WorkerCapabilities { capabilities })
            }
            Ok(()) = volumes.changed() => Report::Volumes(volumes.borrow_and_update().clone()),
            Ok(()) = databases.changed() => {
                let all = databases.borrow_and_update();
                let reports = all.values().map(|it| it.encode().into()).collect();
                Report::Databases(wire::WorkerDatabases { reports })
            }
            _ = heartbeat.tick() => next_heartbeat(heartbeats, &stop_lock),
        };
        if let Err(reason) = report::send(&reports, next).await {
            return reason;
        }
    }
}
