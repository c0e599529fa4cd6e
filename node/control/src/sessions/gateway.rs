//! The session of a gateway with any control node. It needs no quorum, because the gateway keeps the
//! newest table of all that it receives.

use std::{sync::Arc, time::Duration};

use fleet_model::{
    State,
    cluster::network::{GATEWAY_CAPABILITY, GatewayReport, Member, NodeTable},
    ids::NodeId,
    rules::network::callers,
};
use fleet_proto::internal::{
    GatewayOrder, GatewayStatus, gateway_sessions_server::GatewaySessions,
};
use fleet_wire::Wire as _;
use tokio::{
    sync::mpsc,
    time::{sleep, timeout},
};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status, Streaming};

use super::wait_until_removed;
use crate::{
    auth::access_control::calling_node,
    context::{
        Context,
        gateways::{Peers, Tables},
    },
};

/// The tables are computed at most this often, because that reads all frontends.
const MIN_INTERVAL: Duration = Duration::from_millis(100);
/// Every agent reports within this time after the start of this process.
const FIRST_REPORTS: Duration = Duration::from_secs(5);

type Orders = mpsc::Sender<Result<GatewayOrder, Status>>;

pub(crate) struct Sessions(pub(super) Arc<Context>);

#[tonic::async_trait]
impl GatewaySessions for Sessions {
    type SessionStream = ReceiverStream<Result<GatewayOrder, Status>>;

    async fn session(
        &self,
        request: Request<Streaming<GatewayStatus>>,
    ) -> Result<Response<Self::SessionStream>, Status> {
        let (context, node) = (self.0.clone(), NodeId(calling_node(&request)?.name.node));
        context.monitor.gateways.record_source(node, &request);
        let (reports, (orders, outgoing)) = (request.into_inner(), mpsc::channel(1));
        tokio::spawn(async move {
            let result = tokio::select! {
                status = wait_until_removed(&context, node) => Err(status),
                result = receive_reports(&context, node, reports) => result,
                () = send_tables(&context, node, &orders) => Ok(()),
            };
            if let Err(status) = result {
                let _ = orders.send(Err(status)).await;
            }
        });
        Ok(Response::new(ReceiverStream::new(outgoing)))
    }
}

async fn receive_reports(
    context: &Context,
    node: NodeId,
    mut reports: Streaming<GatewayStatus>,
) -> Result<(), Status> {
    let session = context.monitor.gateways.open(node);
    while let Some(status) = reports.message().await? {
        // The address is passed on to all nodes, and the probes appear in messages.
        let is_valid = |it: &GatewayReport| {
            it.address.len() < 260
                && it
                    .probes
                    .values()
                    .all(|it| it.address.len() + it.error.len() < 2048)
        };
        let report = GatewayReport::decode(&status.report).ok().filter(is_valid);
        session.record(report.ok_or_else(|| Status::invalid_argument("invalid report"))?);
    }
    Ok(())
}

async fn send_tables(context: &Context, node: NodeId, orders: &Orders) {
    let (mut all, mut sent) = (
        context.monitor.gateways.tables.subscribe(),
        Arc::<Tables>::default(),
    );
    all.mark_changed();
    while all.changed().await.is_ok() {
        let tables = all.borrow_and_update().clone();
        let callers = tables.callers.get(&node);
        let is_new =
            !Arc::ptr_eq(&tables.common, &sent.common) || callers != sent.callers.get(&node);
        // A follower may not have applied the node's registration yet.
        if is_new && tables.common.nodes.contains_key(&node) {
            let table = NodeTable {
                callers: callers.cloned().unwrap_or_default(),
                ..NodeTable::clone(&tables.common)
            };
            let order = GatewayOrder {
                index: tables.index,
                table: table.encode().into(),
            };
            if orders.send(Ok(order)).await.is_err() {
                return;
            }
        }
        sent = tables;
    }
}

/// Keeps the tables of all gateways current.
pub(crate) async fn compute_tables(context: Arc<Context>) {
    let gateways = &context.monitor.gateways;
    let (mut states, mut peers) = (context.state.clone(), gateways.peers.subscribe());
    let started = tokio::time::Instant::now();
    loop {
        let (state, known) = (
            states.borrow_and_update().clone(),
            peers.borrow_and_update().clone(),
        );
        // The first table of an upgraded cluster turns on firewall rules, which must have the
        // addresses of all nodes.
        let is_complete =
            state.is_private() || state.nodes.keys().all(|id| known.sources.contains_key(id));
        let wait = FIRST_REPORTS
            .checked_sub(started.elapsed())
            .filter(|_| !is_complete);
        if wait.is_none() && !context.consensus.has_diverged() {
            let (last, common) = (
                gateways.tables.borrow().common.clone(),
                common(&state, &known),
            );
            gateways.tables.send_replace(Arc::new(Tables {
                index: state.index,
                common: if *last == common {
                    last
                } else {
                    Arc::new(common)
                },
                callers: callers(&state),
            }));
        }
        sleep(MIN_INTERVAL).await;
        tokio::select! {
            Ok(()) = states.changed() => {}
            _ = timeout(wait.unwrap_or(Duration::MAX), peers.changed()) => {}
        }
    }
}

fn common(state: &State, peers: &Peers) -> NodeTable {
    let reports = peers.reports();
    let members = state.nodes.values().map(|node| {
        let member = Member {
            host: node.host().to_owned(),
            roles: node.roles.clone(),
            gateway: reports.get(&node.id).map(|it| it.address.clone()),
            serves_frontends: node.supports(GATEWAY_CAPABILITY),
            sources: Vec::from_iter(peers.sources.get(&node.id).map(ToString::to_string)),
        };
        (node.id, member)
    });
    NodeTable {
        privacy: state.privacy(),
        nodes: members.collect(),
        callers: Default::default(),
    }
}
