//! The session of an ingress process: the leader sends routes, and the ingress reports its status.
//!
//! The wire format calls a message from the leader an order, and the version of the route table its
//! `generation`. An order's `fence` (Raft term and log index) lets the ingress reject orders from a
//! former leader.

use std::{collections::BTreeMap, sync::Arc};

use fleet_local::{compat, duties::Duties};
use fleet_model::{
    cluster::node::Role,
    ids::{AppName, EnvironmentKey, EnvironmentName, FrontendId, NodeId, ServiceName},
    plan::IngressObservation,
    scaling::FrontendTraffic,
};
use fleet_proto::internal::{
    FrontendLoad, IngressHello, IngressOrder, IngressReport, IngressStatus, OldestRoutes,
    ServiceCount, ingress_report,
};
use tokio::sync::{Notify, mpsc, watch};
use tokio_stream::{StreamExt as _, wrappers::ReceiverStream};
use tonic::{Request, Status, Streaming};

use super::{
    AcceptedSession, QUEUE_CAPACITY, open, route_feed::Feed, wait_until_deposed, wait_until_removed,
};
use crate::context::Context;

#[derive(Clone)]
pub(crate) struct Sessions {
    context: Arc<Context>,
    feed: Feed,
    _duties: Arc<Duties>,
}

/// What the reports of a session pass to its orders.
#[derive(Default)]
struct Requests {
    full_table: Notify,
    /// The last request for the lease of the cache, and the last one that is granted.
    lease: watch::Sender<u64>,
    granted: watch::Sender<u64>,
}

impl Sessions {
    pub(crate) fn new(context: Arc<Context>) -> Self {
        let (feed, mut duties) = (Feed::default(), Duties::new(&context.alarms));
        let shared = (feed.clone(), context.clone());
        duties.spawn("route tables", move || {
            shared.0.clone().run(shared.1.clone())
        });
        Self {
            context,
            feed,
            _duties: duties.into(),
        }
    }

    pub(crate) async fn session(
        self,
        request: Request<Streaming<IngressReport>>,
    ) -> Result<ReceiverStream<Result<IngressOrder, Status>>, Status> {
        let Self { context, feed, .. } = self;
        let parse_hello = |first: IngressReport| match first.report? {
            ingress_report::Report::Hello(hello) => {
                Some((hello.cluster_id.clone(), hello.node_id, hello))
            }
            _ => None,
        };
        let AcceptedSession {
            term,
            node,
            hello,
            reports,
        } = open(&context, request, Role::Ingress, parse_hello).await?;
        // An ingress from before 0.5.0 cannot read the routes, or ignores their access rules.
        if !hello.supports_compression {
            return Err(Status::permission_denied(compat::TOO_OLD));
        }
        let process = hello.process_nonce;
        tracing::info!(%node, process, generation = hello.applied_generation, "ingress session opened");
        let (orders, outgoing) = mpsc::channel(QUEUE_CAPACITY);
        tokio::spawn(async move {
            let observations = &context.observations;
            let first = observe(
                &context,
                hello.applied_generation,
                &hello.busy,
                &hello.outdated,
            );
            observations.ingress_opened(node, process, first);
            let requests = Requests::default();
            let mut clean_exit = false;
            let end = tokio::select! {
                status = wait_until_deposed(&context, term) => Some(status),
                // A leader that is cut off is not deposed, and its ingress must notice that.
                () = context.monitor.quorum_lost.notified() => Some(Status::unavailable("the leader has no quorum")),
                status = wait_until_removed(&context, node) => Some(status),
                status = receive_reports(&context, node, &hello, reports, &requests, &mut clean_exit) => status,
                () = send_orders(&context, &feed, &hello, &requests, orders.clone()) => None,
                () = grant_leases(&context, term, &feed, &requests) => None,
            };
            observations.ingress_closed(node, process, clean_exit);
            tracing::info!(%node, process, clean_exit, "ingress session ended");
            if let Some(status) = end {
                let _ = orders.send(Err(status)).await;
            }
        });
        Ok(ReceiverStream::new(outgoing))
    }
}

/// Processes the reports of the ingress until its stream ends.
async fn receive_reports(
    context: &Context,
    node: NodeId,
    hello: &IngressHello,
    mut reports: Streaming<IngressReport>,
    requests: &Requests,
    clean_exit: &mut bool,
) -> Option<Status> {
    let (observations, process) = (&context.observations, hello.process_nonce);
    while let Some(report) = reports.next().await {
        let status = match report {
            Ok(report) => match report.report {
                Some(ingress_report::Report::Status(status)) => status,
                Some(ingress_report::Report::Hello(_)) => {
                    return Some(Status::invalid_argument("hello must be sent only once"));
                }
                None => continue,
            },
            Err(status) => {
                tracing::debug!(%status, %node, "ingress stream failed");
                return None;
            }
        };
        // A stopping process without connections will not send any more requests.
        // `busy` lists the frontends to which it still has a request or upgraded connection.
        *clean_exit = status.stopping && status.busy.is_empty() && status.connections == 0;
        if status.wants_full {
            tracing::info!(%node, reason = status.reason, "an ingress requested the full route table");
            requests.full_table.notify_one();
        }
        if status.lease_requested_at != 0 {
            requests.lease.send_replace(status.lease_requested_at);
        }
        if !status.stopping {
            observations.record_listen_errors(node, &status.listen_errors);
        }
        let state = context.local_state();
        let frontends = |is_listed: fn(&FrontendLoad) -> bool| {
            let listed = status.load.iter().filter(|it| is_listed(it));
            listed.map(|it| FrontendId(it.frontend_id)).collect()
        };
        let observation = IngressObservation {
            failing: frontends(|it| it.keeps_failing),
            silent: frontends(|it| it.is_silent),
            holding: status
                .holding
                .iter()
                .filter_map(|it| parse_key(&it.app, &it.environment))
                .collect(),
            ..observe(
                context,
                status.applied_generation,
                &status.busy,
                &status.outdated,
            )
        };
        let now = observation.last_seen;
        observations.record_responses(&state, &status.load, now);
        let counts = traffic(&status);
        observations
            .collector()
            .record_hits(&state, &by_service(&status.cache_hits));
        observations.collector().record_traffic(
            &state,
            now,
            &counts,
            &by_service(&status.unanswered),
        );
        observations.measure(|signals| signals.record_traffic(&state, node, process, now, &counts));
        observations.record_ingress_status(node, process, observation);
    }
    None
}

/// Grants a request when the table has all purges that were committed before it. A leader that was
/// deposed without noticing would lack some.
async fn grant_leases(context: &Context, term: u64, feed: &Feed, requests: &Requests) {
    let mut requested = requests.lease.subscribe();
    let mut last = 0;
    while let Ok(at) = requested.wait_for(|at| *at != last).await.map(|at| *at) {
        last = at;
        if context.confirmed_term().await == Some(term) {
            let version = context.state.borrow().route_version;
            feed.reached(version).await;
            requests.granted.send_replace(at);
        }
    }
}

/// Sends the full route table, unless the ingress already has it, and then the changes.
async fn send_orders(
    context: &Context,
    feed: &Feed,
    hello: &IngressHello,
    requests: &Requests,
    orders: mpsc::Sender<Result<IngressOrder, Status>>,
) {
    let mut tables = feed.subscribe(context);
    let (mut granted, mut lease_granted_for) = (requests.granted.subscribe(), 0);
    let mut table = tables.borrow_and_update().clone();
    let mut base = table
        .is_known_to(context, hello)
        .await
        .then(|| table.version());
    loop {
        let update = table.since(context, base).await;
        let order = IngressOrder {
            fence: Some(table.fence),
            lease_granted_for,
            control_addresses: table.control_addresses.clone(),
            routes: update.routes,
            is_compressed: update.is_compressed,
        };
        base = Some(table.version());
        drop(table);
        if orders.send(Ok(order)).await.is_err() {
            return;
        }
        tokio::select! {
            Ok(()) = tables.changed() => {}
            Ok(()) = granted.changed() => lease_granted_for = *granted.borrow_and_update(),
            () = requests.full_table.notified() => base = None,
        }
        table = tables.borrow_and_update().clone();
    }
}

/// Converts the fields that a hello and a status share.
fn observe(
    context: &Context,
    applied_route_version: u64,
    busy: &[u64],
    outdated: &[OldestRoutes],
) -> IngressObservation {
    IngressObservation {
        last_seen: context.now(),
        holding: Default::default(),
        failing: Default::default(),
        silent: Default::default(),
        applied_route_version,
        busy_frontends: busy.iter().copied().map(FrontendId).collect(),
        oldest_in_flight_versions: oldest_in_flight_versions(outdated),
    }
}

/// Returns the traffic of each frontend since the last status. Idle frontends are omitted.
fn traffic(status: &IngressStatus) -> Vec<FrontendTraffic> {
    let convert = |load: &FrontendLoad| {
        let latency = load.latency_bucket.iter().zip(&load.latency_count);
        FrontendTraffic {
            frontend: FrontendId(load.frontend_id),
            requests: load.sent,
            responses: load.requests,
            server_errors: load.server_errors,
            connection_errors: load.connection_errors,
            in_flight: load.in_flight,
            waiting: load.waiting,
            refused: load.refused,
            latency: latency.map(|(bucket, count)| (*bucket, *count)).collect(),
        }
    };
    status.load.iter().map(convert).collect()
}

fn by_service(counts: &[ServiceCount]) -> Vec<(EnvironmentKey, ServiceName, u64)> {
    Vec::from_iter(counts.iter().filter_map(|it| {
        Some((
            parse_key(&it.app, &it.environment)?,
            ServiceName::parse(&it.service).ok()?,
            it.count,
        ))
    }))
}

/// Returns, for each environment, the oldest route version that a request in flight still uses.
fn oldest_in_flight_versions(routes: &[OldestRoutes]) -> BTreeMap<EnvironmentKey, u64> {
    routes
        .iter()
        .filter_map(|it| Some((parse_key(&it.app, &it.environment)?, it.oldest_generation)))
        .collect()
}

fn parse_key(app: &str, environment: &str) -> Option<EnvironmentKey> {
    Some(EnvironmentKey {
        app: AppName::parse(app).ok()?,
        name: EnvironmentName::parse(environment).ok()?,
    })
}
