//! The session of a worker. The leader commits the worker's reports and sends it orders: messages
//! that list the frontends, jobs and builds that it must run.
//!
//! An order's `fence` (Raft term and log index) lets the worker reject orders from a former leader.

use std::sync::Arc;

use bytes::Bytes;
use fleet_local::compat;
use fleet_model::{
    Command, State, Time,
    cluster::node::{Capability, Facts, Lease, Role},
    command::NodeChange,
    ids::{BuildId, FrontendId, NodeId},
    scaling::FrontendUsage,
};
use fleet_proto::internal::{
    BuildEnded, BuildOutput, WorkerHello, WorkerOrder, WorkerReport, WorkerUsage, WorkerVolumes,
    capability::Verdict, worker_report,
};
use tokio::sync::{mpsc, watch};
use tokio_stream::{StreamExt as _, wrappers::ReceiverStream};
use tonic::{Request, Status, Streaming};

use super::{
    AcceptedSession, QUEUE_CAPACITY,
    found::Undecided,
    frontend_reports::record,
    open,
    volumes::{SentVolumes, record_reports, size_reports},
    wait_until_deposed, wait_until_removed,
};
use crate::{
    Context,
    context::build_output::Output,
    context::observations::{DuplicateNode, Incarnation},
    sessions::builds::{awaits_attempt, ended, is_running},
    sessions::{assignments::SentAssignments, builds::orders::SentBuilds},
};

pub(crate) async fn session(
    context: Arc<Context>,
    request: Request<Streaming<WorkerReport>>,
) -> Result<ReceiverStream<Result<WorkerOrder, Status>>, Status> {
    let parse_hello = |first: WorkerReport| match first.report? {
        worker_report::Report::Hello(hello) => {
            Some((hello.cluster_id.clone(), hello.node_id, hello))
        }
        _ => None,
    };
    let AcceptedSession {
        term,
        node,
        mut hello,
        reports,
    } = open(&context, request, Role::Worker, parse_hello).await?;
    // It would ignore parts of its assignments.
    if compat::is_too_old(&hello.version) {
        return Err(Status::permission_denied(compat::TOO_OLD));
    }
    let state = context.local_state();
    let incarnation = Incarnation {
        boot: hello.boot_id.clone(),
        nonce: hello.session_nonce,
    };
    let opened = context
        .observations
        .worker_opened(node, &incarnation, context.now());
    if let Err(duplicate) = opened {
        return Err(reject_duplicate(&context, &state, node, &incarnation, duplicate).await);
    }
    tracing::info!(%node, known = hello.known.len(), "worker session opened");
    let mut found = Undecided::new(&state, node, &hello.directories);
    let known = std::mem::take(&mut hello.known);
    let (orders, outgoing) = mpsc::channel(QUEUE_CAPACITY);
    tokio::spawn(async move {
        // This precedes the node's facts, without which no volume is created or restored on it.
        found.commit(&context).await;
        let (observations, incoming) = mpsc::unbounded_channel();
        // `known` has the status of every frontend that the worker already has.
        let _ = observations.send(known);
        let (build_results, ended) = mpsc::unbounded_channel();
        let (heartbeat, heartbeats) = watch::channel(0);
        let (confirmations, confirmed) = watch::channel(0);
        let (volumes, volume_reports) = watch::channel(WorkerVolumes::default());
        let queues = Queues {
            observations,
            build_results,
            heartbeat,
            volumes,
        };
        let end = tokio::select! {
            status = wait_until_deposed(&context, term) => Some(status),
            status = wait_until_removed(&context, node) => Some(status),
            status = receive_reports(&context, node, &hello, reports, queues) => status,
            () = record(&context, node, incoming) => None,
            status = record_build_results(&context, node, ended) => status,
            () = record_reports(&context, node, volume_reports) => None,
            () = found.retry(&context) => None,
            () = confirm_heartbeats(&context, term, heartbeats, confirmations) => None,
            () = send_orders(&context, node, confirmed, orders.clone()) => None,
        };
        tracing::info!(%node, "worker session ended");
        context.observations.worker_closed(node, &incarnation);
        if let Some(status) = end {
            let _ = orders.send(Err(status)).await;
        }
    });
    Ok(ReceiverStream::new(outgoing))
}

/// Rejects a second machine with the identity of `node`, and records it once as an event.
async fn reject_duplicate(
    context: &Context,
    state: &State,
    node: NodeId,
    incarnation: &Incarnation,
    duplicate: DuplicateNode,
) -> Status {
    if duplicate.is_first_report {
        let change = NodeChange::Duplicate {
            boot: incarnation.boot.clone(),
        };
        let command = Command::ChangeNode { node, change };
        if let Err(error) = context.propose(&command).await {
            tracing::warn!(%error, %node, "cannot record a duplicate node");
        }
    }
    let name = state.nodes.get(&node).map(|node| node.name.as_str());
    Status::already_exists(format!(
        "another machine is connected as node {} ({node}); if this disk is a copy, join as a new \
         node with `fleet node leave --force` and then `fleet node join`",
        name.unwrap_or_default()
    ))
}

/// Passes reports to the tasks that commit or confirm them.
struct Queues {
    /// The encoded statuses of frontends.
    observations: mpsc::UnboundedSender<Vec<Bytes>>,
    build_results: mpsc::UnboundedSender<BuildEnded>,
    /// The sequence number of the latest heartbeat.
    heartbeat: watch::Sender<u64>,
    /// The latest report about volumes.
    volumes: watch::Sender<WorkerVolumes>,
}

/// Handles reports until the stream ends. Returns the error to send to the worker, if any.
async fn receive_reports(
    context: &Context,
    node: NodeId,
    hello: &WorkerHello,
    mut reports: Streaming<WorkerReport>,
    queues: Queues,
) -> Option<Status> {
    let observations = &context.observations;
    observations.record_worker_message(node, context.now());
    record_facts(context, node, facts(hello, &hello.capabilities)).await;
    while let Some(report) = reports.next().await {
        let report = match report {
            Ok(report) => report.report,
            Err(status) => {
                tracing::debug!(%status, %node, "worker stream failed");
                return None;
            }
        };
        observations.record_worker_message(node, context.now());
        match report {
            Some(worker_report::Report::Observed(observed)) => {
                queues.observations.send(observed.frontends).ok()?;
            }
            Some(worker_report::Report::BuildOutput(output)) => {
                record_output(context, node, output)
            }
            Some(worker_report::Report::BuildEnded(ended)) => {
                queues.build_results.send(ended).ok()?;
            }
            Some(worker_report::Report::Capabilities(update)) => {
                record_facts(context, node, facts(hello, &update.capabilities)).await;
            }
            Some(worker_report::Report::Hello(_)) => {
                return Some(Status::invalid_argument("unexpected second hello"));
            }
            // `record_worker_message` has already marked the worker as alive, so a heartbeat is
            // never confirmed before it is recorded.
            Some(worker_report::Report::Heartbeat(beat)) => {
                if let Some(it) = context.state.borrow().nodes.get(&node) {
                    observations.record_shutdown(it, beat.is_shutting_down);
                }
                queues.heartbeat.send_replace(beat.sequence);
            }
            Some(worker_report::Report::Usage(mut usage)) => {
                let (state, now) = (context.local_state(), context.now());
                usage
                    .memory
                    .take()
                    .into_iter()
                    .for_each(|it| observations.record_memory(node, it));
                let all = samples(&usage);
                observations.collector().record_usage(node, &all);
                observations.record_activity(&state, &all, now);
                usage.frontends.retain(|it| !it.has_fixed_count);
                let usage = samples(&usage);
                observations.measure(|signals| signals.record_usage(&state, node, now, &usage));
            }
            Some(worker_report::Report::Databases(all)) => {
                let reports = all
                    .reports
                    .iter()
                    .filter_map(|it| fleet_wire::Wire::decode(it).ok());
                observations.record_databases(node, reports.collect(), context.now());
            }
            Some(worker_report::Report::Volumes(report)) => {
                observations.record_volume_sizes(node, size_reports(&report.sizes));
                observations.record_shortage(node, report.shortage_bytes);
                observations.record_volumes(node, report.volumes.clone());
                queues.volumes.send_replace(report);
            }
            None => {}
        }
    }
    None
}

async fn record_facts(context: &Context, node: NodeId, facts: Facts) {
    let known = context
        .local_state()
        .nodes
        .get(&node)
        .and_then(|node| node.facts.clone());
    if known.as_ref() != Some(&facts) {
        let command = Command::RecordFacts { node, facts };
        if let Err(error) = context.propose(&command).await {
            tracing::warn!(%error, %node, "cannot record the properties of a worker");
        }
    }
}

fn samples(usage: &WorkerUsage) -> Vec<FrontendUsage> {
    let sample = |frontend: &fleet_proto::internal::FrontendUsage| FrontendUsage {
        frontend: FrontendId(frontend.frontend_id),
        sampled: Time(usage.sampled_boot_ms),
        cpu_usec: frontend.cpu_usec,
        memory_bytes: frontend.memory_bytes,
        processes: frontend.processes,
        listen_queue: frontend.listen_queue,
    };
    usage.frontends.iter().map(sample).collect()
}

/// Stores the output of a build, if this attempt is assigned to `node`.
fn record_output(context: &Context, node: NodeId, output: BuildOutput) {
    let state = context.local_state();
    let Some(build) = BuildId::parse(&output.build_id) else {
        return;
    };
    if awaits_attempt(&state, &build, node, output.attempt) {
        context.observations.append_output(Output {
            build,
            attempt: output.attempt,
            offset: output.offset,
            data: output.data,
            first: output.first,
        });
    }
    context
        .observations
        .prune_output(|build| is_running(&state, build));
}

/// Commits build results. An invalid result ends the session.
async fn record_build_results(
    context: &Context,
    node: NodeId,
    mut build_results: mpsc::UnboundedReceiver<BuildEnded>,
) -> Option<Status> {
    while let Some(ended) = build_results.recv().await {
        if let Err(status) = ended::commit_result(context, node, ended).await {
            return Some(status);
        }
    }
    None
}

/// Verifies leadership after each heartbeat. A leader that was deposed without noticing must not
/// extend the worker's singleton lease, its permission to run services that must not run twice.
async fn confirm_heartbeats(
    context: &Context,
    term: u64,
    mut heartbeats: watch::Receiver<u64>,
    confirmed: watch::Sender<u64>,
) {
    while heartbeats.changed().await.is_ok() {
        let sequence = *heartbeats.borrow_and_update();
        if context.confirmed_term().await == Some(term) {
            confirmed.send_replace(sequence);
        }
    }
    // The worker ended its stream. `receive_reports` ends the session.
    std::future::pending().await
}

/// Sends all assignments and builds of the worker, and then their changes. An order that confirms a
/// heartbeat includes all earlier changes. A heartbeat is confirmed only while the worker's
/// liveness state (`lease`) is `Ready`; otherwise a pending command might declare the worker lost.
async fn send_orders(
    context: &Context,
    node: NodeId,
    mut confirmed: watch::Receiver<u64>,
    orders: mpsc::Sender<Result<WorkerOrder, Status>>,
) {
    // A new leader derives the first orders of all workers. In turns, they leave the threads to other work.
    let mut turn = Some(context.dispatcher.first_orders.lock().await);
    tokio::task::yield_now().await;
    context.dispatch();
    let inbox = context.dispatcher.subscribe(node);
    let (mut sent, mut builds, mut volumes) = (
        SentAssignments::default(),
        SentBuilds::default(),
        SentVolumes::default(),
    );
    let (mut addresses, mut confirmation) = (Vec::new(), None);
    loop {
        // The block ends before the wait, because an old state occupies memory.
        let next = {
            let (version, outdated) = inbox.take();
            let state = &version.state;
            let Some(registered) = state.nodes.get(&node) else {
                // `wait_until_removed` ends the session.
                return std::future::pending().await;
            };
            WorkerOrder {
                fence: Some(context.fence(state)),
                control_addresses: version.control_addresses.clone(),
                order: sent.update(&version, node, outdated.processes),
                builds: outdated
                    .builds
                    .then(|| builds.update(context, state, node))
                    .flatten(),
                confirmed: confirmation.filter(|_| registered.lease == Lease::Ready),
                volumes: outdated
                    .volumes
                    .then(|| volumes.update(state, node))
                    .flatten(),
            }
        };
        drop(turn.take());
        let has_changes = next.order.is_some() || next.builds.is_some() || next.volumes.is_some();
        if has_changes || next.confirmed.is_some() || next.control_addresses != addresses {
            addresses.clone_from(&next.control_addresses);
            if orders.send(Ok(next)).await.is_err() {
                return;
            }
        }
        confirmation = tokio::select! {
            () = inbox.changed.notified() => None,
            Ok(()) = confirmed.changed() => Some(*confirmed.borrow_and_update()),
        };
    }
}

fn facts(hello: &WorkerHello, capabilities: &[fleet_proto::internal::Capability]) -> Facts {
    let capability = |capability: &fleet_proto::internal::Capability| Capability {
        name: capability.name.clone(),
        enforced: capability.verdict() == Verdict::Enforced,
        detail: capability.sentence.clone(),
    };
    Facts {
        version: hello.version.clone(),
        boot: hello.boot_id.clone(),
        cpu_millicores: hello.cpu_millicores.into(),
        memory_bytes: hello.memory_bytes,
        capabilities: capabilities.iter().map(capability).collect(),
    }
}
