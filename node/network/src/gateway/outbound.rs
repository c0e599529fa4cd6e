//! Connects the processes of this node to the destinations of their assignments, and to nothing
//! else.

use std::{
    io,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use fleet_model::{
    ids::{FrontendId, NodeId},
    port::TransportPort,
    process::assignment::Target,
};
use tokio::{net::TcpStream, time::timeout};

use super::state::{Gateway, Tables};
use crate::{
    address::Address, files::Frontends, local::Connect, lock, relay::Relay,
    sockets::connect_to_any, stream::Stream, udp::Targets,
};

/// The open connections of one process to one destination. All apps share the descriptors of the
/// gateway.
const MAX_CONNECTIONS: usize = 16_384;

/// How long a new connection waits while a database changes its primary.
const HOLD_TIMEOUT: Duration = Duration::from_secs(10);

/// Returns the future that relays a connection, by the tables at the time of this call.
pub(super) fn relay(
    gateway: &Arc<Gateway>,
    connect: Connect,
    program: TcpStream,
) -> impl Future<Output = io::Result<()>> + use<> {
    let mut program = Stream::Tcp(program);
    program.reset_when_dropped(true);
    let gateway = gateway.clone();
    let Tables {
        mut frontends,
        nodes,
    } = gateway.tables();
    // Each process starts at another target. Otherwise all first connections would go to one.
    let first_turn = || Arc::new(AtomicUsize::new(connect.caller.0 as usize));
    let key = (connect.caller, connect.destination.clone());
    let turn = lock(&gateway.turns)
        .entry(key)
        .or_insert_with(first_turn)
        .clone();
    async move {
        if Arc::strong_count(&turn) > MAX_CONNECTIONS + 1 {
            return Err(io::Error::other("too many connections to one destination"));
        }
        let index = turn.fetch_add(1, Ordering::Relaxed);
        if is_changing(&frontends, &connect) {
            let has_target = gateway.until(|tables| !is_changing(&tables.frontends, &connect));
            let _ = Box::pin(timeout(HOLD_TIMEOUT, has_target)).await;
            frontends = gateway.tables().frontends;
        }
        let (node, process, target) = Box::pin(open(&gateway, frontends, &connect, index)).await?;
        let was_member = { nodes }.table.nodes.contains_key(&node);
        let is_revoked = |tables: &Tables| {
            // The last output of a process that has ended is still delivered.
            let caller = tables.frontends.all.get(&connect.caller);
            caller.is_some_and(|it| {
                it.destination(&connect.destination)
                    .is_none_or(|it| it.has_deposed(process))
            }) || was_member && !tables.is_member(node)
        };
        let mut relay = Relay::new([target, program]);
        tokio::select! {
            biased;
            () = gateway.until(is_revoked) => Ok(()),
            result = gateway.run_relay(&mut relay, node) => result,
        }
    }
}

async fn open(
    gateway: &Gateway,
    frontends: Arc<Frontends>,
    connect: &Connect,
    turn: usize,
) -> io::Result<(NodeId, FrontendId, Stream)> {
    let targets = targets(&frontends, connect).ok_or(io::ErrorKind::PermissionDenied)?;
    let (dialer, port) = (&gateway.dialer, connect.port);
    let connected = connect_to_any(targets, turn, |target| async move {
        match address(target, TransportPort::tcp(port)) {
            Some(address) => dialer.connect(&address).await,
            None => {
                dialer
                    .connect_any_port(target.node, target.frontend, port)
                    .await
            }
        }
    });
    connected
        .await
        .map(|(target, stream)| (target.node, target.frontend, stream))
}

pub(super) fn udp_targets(frontends: &Frontends, connect: &Connect) -> Targets {
    let targets = targets(frontends, connect).unwrap_or_default();
    let port = TransportPort::udp(connect.port);
    targets.iter().filter_map(|it| address(it, port)).collect()
}

fn targets<'a>(frontends: &'a Frontends, connect: &Connect) -> Option<&'a [Target]> {
    let caller = frontends.all.get(&connect.caller)?;
    Some(&caller.destination(&connect.destination)?.targets)
}

fn address(target: &Target, port: TransportPort) -> Option<Address> {
    let address: Address = target.addresses.get(&port)?.parse().ok()?;
    Some(address.on(target.node.0, target.frontend.0))
}

fn is_changing(frontends: &Frontends, connect: &Connect) -> bool {
    let destination = frontends
        .all
        .get(&connect.caller)
        .and_then(|it| it.destination(&connect.destination));
    destination.is_some_and(|it| it.fails_over && it.targets.is_empty())
}
