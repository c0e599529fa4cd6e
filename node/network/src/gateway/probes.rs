//! Finds a path to the gateway of every other node, and notices when it breaks.

use std::{collections::BTreeMap, io, net::SocketAddr, pin::pin, sync::Arc, time::Duration};

use fleet_model::{
    cluster::{
        network::{Path, Probe},
        node::Role,
    },
    ids::NodeId,
};
use futures::{StreamExt as _, stream::FuturesUnordered};
use tokio::{
    io::AsyncWriteExt as _,
    net::TcpStream,
    time::{sleep, timeout},
};
use tokio_util::task::AbortOnDropHandle;

use super::{
    call_back::{self, TIMEOUT},
    inbound,
    state::Gateway,
};
use crate::{
    connection::Connection,
    protocol::{CALL_BACK, Request, Signal, Token},
    sockets::within,
};

const MIN_PAUSE: Duration = Duration::from_millis(100);
const MAX_PAUSE: Duration = Duration::from_secs(5);
/// The time that a better path gets before a worse one is tried too.
const HEAD_START: Duration = Duration::from_millis(500);
/// A new firewall rule usually spares the open connection, so a new one is tried this often.
const RECHECK_INTERVAL: Duration = Duration::from_secs(20);
/// In a large cluster, a gateway takes this long for each other node.
const RECHECK_PER_NODE: Duration = Duration::from_secs(2);

/// Keeps one task for each known gateway.
pub(super) async fn run(gateway: &Arc<Gateway>) {
    let (mut nodes, mut tasks) = (gateway.nodes.subscribe(), BTreeMap::new());
    nodes.mark_changed();
    while nodes.changed().await.is_ok() {
        let mut before = std::mem::take(&mut tasks);
        let current = gateway.dialer.nodes.get();
        let members = &current.table.nodes;
        for (&node, member) in members.iter().filter(|(id, _)| **id != gateway.dialer.id) {
            let Some(address) = member.gateway.clone() else {
                continue;
            };
            let key = (node, address.clone());
            let task = before.remove(&key).unwrap_or_else(|| {
                let prober = Prober {
                    gateway: gateway.clone(),
                    node,
                    address,
                    is_worker: member.roles.contains(&Role::Worker),
                };
                AbortOnDropHandle::new(tokio::spawn(prober.run()))
            });
            tasks.insert(key, task);
        }
        gateway.report.send_if_modified(|report| {
            report
                .probes
                .extract_if(.., |id, _| !members.contains_key(id))
                .count()
                > 0
        });
    }
}

struct Prober {
    gateway: Arc<Gateway>,
    node: NodeId,
    address: String,
    /// No traffic goes to other nodes. They only need the connection for signals.
    is_worker: bool,
}

impl Prober {
    async fn run(self) {
        let mut pause = MIN_PAUSE;
        loop {
            let again = self.gateway.probe_again.notified();
            match self.probe().await {
                Some(connection) => {
                    let _ = self.hold(connection).await;
                    pause = MIN_PAUSE;
                    // The node may have been the relay to another.
                    self.gateway.probe_again.notify_waiters();
                }
                None => {
                    let _ = timeout(pause, again).await;
                    pause = (2 * pause).min(MAX_PAUSE);
                }
            }
            sleep(MIN_PAUSE).await;
        }
    }

    /// Records the best path. Returns the connection if that is the direct one.
    async fn probe(&self) -> Option<Connection> {
        let mut direct = pin!(self.attempt(Path::Direct, Request::Signals));
        let mut indirect = pin!(async {
            sleep(HEAD_START).await;
            // Traffic need not wait until the direct attempt has timed out.
            self.find_indirect_path()
                .await
                .inspect(|path| self.select(*path))
        });
        let (result, found) = tokio::select! {
            result = &mut direct => (result, None),
            path = &mut indirect => (direct.await, Some(path)),
        };
        let (path, error) = match (&result, found) {
            (Ok(_), _) => {
                self.select(Path::Direct);
                (Some(Path::Direct), String::new())
            }
            (Err(error), Some(path)) => (path, describe(error)),
            (Err(error), None) => (indirect.await, describe(error)),
        };
        let probe = Probe {
            address: self.address.clone(),
            path,
            error,
        };
        let is_new = self.gateway.report.send_if_modified(|report| {
            self.is_worker
                && report.probes.insert(self.node, probe.clone()).as_ref() != Some(&probe)
        });
        if is_new {
            self.gateway.change_nodes(|nodes| match path {
                Some(_) => nodes.unreachable.remove(&self.node),
                None => nodes.unreachable.insert(self.node),
            });
            tracing::info!(node = %self.node, ?probe, "the path to a node has changed");
        }
        result.ok()
    }

    fn select(&self, path: Path) {
        self.gateway
            .change_nodes(|nodes| nodes.paths.insert(self.node, path) != Some(path));
    }

    async fn find_indirect_path(&self) -> Option<Path> {
        if !self.is_worker {
            return None;
        }
        let (gateway, tables) = (&self.gateway, self.gateway.tables());
        let mut paths = Vec::new();
        if gateway
            .clients
            .borrow()
            .get(&self.node)
            .is_some_and(|it| !it.is_closed())
        {
            paths.push(Path::CallBack);
        }
        for (id, signals) in &*gateway.servers.borrow() {
            if !signals.is_closed() && tables.has_role(*id, Role::Control) {
                paths.push(Path::Relay(*id));
            }
        }
        let attempts = paths.into_iter().zip(0..).map(|(path, rank)| async move {
            sleep(HEAD_START * rank).await;
            self.attempt(path, Request::Ping).await.map(|_| path)
        });
        let mut attempts: FuturesUnordered<_> = attempts.collect();
        loop {
            if let Ok(path) = attempts.next().await? {
                return Some(path);
            }
        }
    }

    async fn attempt(&self, path: Path, request: Request) -> io::Result<Connection> {
        let tcp = within(
            TIMEOUT,
            call_back::connect_on(&self.gateway, self.node, path),
        )
        .await?;
        let connection = within(TIMEOUT, self.gateway.dialer.handshake(tcp, self.node)).await?;
        let (connection, verdict) = within(2 * TIMEOUT, connection.ask(request)).await?;
        verdict.check().map(|()| connection)
    }

    /// Calls back on request, for as long as the direct path works.
    async fn hold(&self, connection: Connection) -> io::Result<()> {
        let (gateway, address) = (&self.gateway, connection.tcp.peer_addr()?);
        let handle = |signal| {
            if let Signal::CallBack { token, relayed } = signal {
                gateway.spawn(call(gateway.clone(), address, token, relayed));
            }
        };
        let recheck = async {
            loop {
                let nodes = gateway.dialer.nodes.get().table.nodes.len() as u32;
                sleep(RECHECK_INTERVAL.max(RECHECK_PER_NODE * nodes)).await;
                within(TIMEOUT, TcpStream::connect(address)).await?;
            }
        };
        tokio::select! {
            result = call_back::exchange(gateway, &gateway.servers, connection, self.node, handle) => result,
            result = recheck => result,
        }
    }
}

async fn call(
    gateway: Arc<Gateway>,
    address: SocketAddr,
    token: Token,
    relayed: Option<Token>,
) -> io::Result<()> {
    let mut tcp = within(TIMEOUT, TcpStream::connect(address)).await?;
    tcp.write_all(&[&[CALL_BACK][..], &token.to_be_bytes()].concat())
        .await?;
    match relayed {
        Some(own) => call_back::deliver(&gateway, own, tcp),
        None => inbound::accept_reversed(&gateway, tcp).await?,
    }
    Ok(())
}

/// Leaves out the number of a system error.
fn describe(error: &io::Error) -> String {
    match error.raw_os_error() {
        Some(_) => error.kind().to_string(),
        None => error.to_string(),
    }
}
