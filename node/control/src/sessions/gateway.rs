//! The session of a gateway with any control node. It needs no quorum, because the gateway keeps the
//! newest table of all that it receives.

use std::{
    sync::{Arc, PoisonError},
    time::Duration,
};

use fleet_model::{
    State,
    cluster::network::{Callers, GatewayReport, Member, TableChange},
    ids::NodeId,
    maps::changes,
    rules::network::CallerTables,
};
use fleet_proto::internal::{GatewayOrder, GatewayStatus};
use fleet_wire::Wire as _;
use tokio::{sync::mpsc, time::sleep};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Status, Streaming};

use super::{pause_after, wait_until_removed};
use crate::{
    auth::access_control::calling_node,
    context::{
        Context,
        gateways::{Gateways, Peers, Table},
    },
};
use bytes::Bytes;

/// The shortest time between two changes of a table, each of which the gateway writes to its disk.
const MIN_INTERVAL: Duration = Duration::from_millis(100);
/// The tables of a follower usually only repeat those of the leader, so it sends them less often.
const PAUSES_OF_FOLLOWER: usize = 4;

type Orders = mpsc::Sender<Result<GatewayOrder, Status>>;

pub(crate) async fn session(
    context: Arc<Context>,
    request: Request<Streaming<GatewayStatus>>,
) -> Result<ReceiverStream<Result<GatewayOrder, Status>>, Status> {
    let node = NodeId(calling_node(&request)?.name.node);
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
    Ok(ReceiverStream::new(outgoing))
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
    let mut tables = context
        .monitor
        .gateways
        .tables()
        .entry(node)
        .or_default()
        .subscribe();
    let mut sent = Table::default();
    tables.mark_changed();
    while tables.changed().await.is_ok() {
        let table = tables.borrow_and_update().clone();
        // A follower may not have applied the node's registration yet.
        if table.nodes.contains_key(&node) {
            let order = GatewayOrder {
                index: table.index,
                changes: vec![
                    shared_change(&sent, &table),
                    change_of_callers(&sent, &table),
                ],
            };
            sent = table;
            if orders.send(Ok(order)).await.is_err() {
                return;
            }
        }
    }
}

fn shared_change(old: &Table, new: &Table) -> Bytes {
    let mut known = new.changes.lock().unwrap_or_else(PoisonError::into_inner);
    known
        .entry(old.version)
        .or_insert_with(|| change_of_nodes(old, new))
        .clone()
}

fn change_of_nodes(old: &Table, new: &Table) -> Bytes {
    let mut change = TableChange::default();
    for (node, [_, member]) in changes(&old.nodes, &new.nodes) {
        match member {
            Some(member) => drop(change.set.nodes.insert(*node, member.clone())),
            None => change.removed_nodes.push(*node),
        }
    }
    change.encode().into()
}

fn change_of_callers(old: &Table, new: &Table) -> Bytes {
    let mut change = TableChange::default();
    for (environment, [_, callers]) in changes(&old.callers, &new.callers) {
        match callers {
            Some(callers) => drop(
                change
                    .set
                    .callers
                    .insert(environment.to_string(), Callers::clone(callers)),
            ),
            None => change.removed_callers.push(environment.to_string()),
        }
    }
    change.encode().into()
}

/// Keeps the tables of all gateways current.
pub(crate) async fn compute_tables(context: Arc<Context>) {
    let gateways = &context.monitor.gateways;
    let (mut states, mut peers) = (context.state.clone(), gateways.peers.subscribe());
    let mut tables = Tables::default();
    loop {
        let (state, known) = (
            states.borrow_and_update().clone(),
            peers.borrow_and_update().clone(),
        );
        if !context.consensus.has_diverged() {
            let messages = tables.publish(gateways, &state, &known);
            for _ in 0..if context.is_leader() {
                1
            } else {
                PAUSES_OF_FOLLOWER
            } {
                pause_after(messages).await;
            }
        }
        sleep(MIN_INTERVAL).await;
        tokio::select! {
            Ok(()) = states.changed() => {}
            _ = peers.changed() => {}
        }
    }
}

#[derive(Default)]
struct Tables {
    /// What all tables have in common.
    common: Table,
    callers: CallerTables,
}

impl Tables {
    /// Updates the tables that have changed, and returns their number.
    fn publish(&mut self, gateways: &Gateways, state: &State, peers: &Peers) -> usize {
        let before = self.common.clone();
        self.common.index = state.index;
        self.update_members(state, peers);
        let mut affected = self.callers.update(state);
        let mut tables = gateways.tables();
        let is_for_all = before.nodes != self.common.nodes;
        if is_for_all {
            (self.common.version, self.common.changes) = (before.version + 1, Arc::default());
            affected.extend(state.nodes.keys());
            tables.retain(|node, _| state.is_authorized_peer(*node));
        }
        affected
            .into_iter()
            .filter(|node| {
                let new = Table {
                    callers: self.callers.of(*node),
                    ..self.common.clone()
                };
                tables.entry(*node).or_default().send_if_modified(|table| {
                    std::mem::replace(table, new).callers != table.callers || is_for_all
                })
            })
            .count()
    }

    fn update_members(&mut self, state: &State, peers: &Peers) {
        let (members, reports) = (&mut self.common.nodes, peers.reports());
        for id in members
            .clone()
            .keys()
            .filter(|id| !state.nodes.contains_key(*id))
        {
            members.remove(id);
        }
        for node in state.nodes.values() {
            let member = Member {
                host: node.host().to_owned(),
                roles: node.roles.clone(),
                gateway: reports.get(&node.id).map(|it| it.address.clone()),
                sources: Vec::from_iter(peers.sources.get(&node.id).map(ToString::to_string)),
                ..Member::default()
            };
            if members.get(&node.id) != Some(&member) {
                members.insert(node.id, member);
            }
        }
    }
}
