//! The shared, lazily opened connections to the peers.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use fleet_proto::internal::raft_client::RaftClient;
use tokio::sync::Notify;
use tonic::transport::{Channel, Endpoint};

use super::MAX_MESSAGE_BYTES;
use crate::options::{Connect, Options, Timers};

/// The purpose of a connection. Each purpose has its own connection, so that a snapshot or a large
/// batch of entries never delays a heartbeat.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) enum Purpose {
    /// The append stream that carries entries.
    Log,
    /// Heartbeats, votes and other small calls.
    Control,
    Snapshot,
    /// Proposals and reads that a follower forwards to the leader.
    Forward,
}

struct Target {
    address: String,
    channels: HashMap<Purpose, Channel>,
    awaits_commit: Arc<Notify>,
}

impl Target {
    fn new(address: &str) -> Self {
        Self {
            address: address.to_owned(),
            channels: HashMap::new(),
            awaits_commit: Arc::default(),
        }
    }
}

/// The connections. Clones share them.
#[derive(Clone)]
pub(crate) struct Pool {
    connect: Connect,
    timers: Timers,
    targets: Arc<Mutex<HashMap<u64, Target>>>,
}

impl Pool {
    pub(crate) fn new(options: &Options) -> Self {
        let plain: Connect = Arc::new(|_, endpoint| endpoint.connect_lazy());
        Self {
            connect: options.connect.clone().unwrap_or(plain),
            timers: options.timers.clone(),
            targets: Arc::default(),
        }
    }

    pub(crate) fn address(&self, node: u64) -> Option<String> {
        Some(self.targets().get(&node)?.address.clone())
    }

    pub(crate) fn set_address(&self, node: u64, address: &str) {
        let mut targets = self.targets();
        if targets.get(&node).is_none_or(|old| old.address != address) {
            targets.insert(node, Target::new(address));
        }
    }

    /// Notified when proposals that `node` has forwarded are committed.
    pub(super) fn awaits_commit(&self, node: u64) -> Arc<Notify> {
        self.targets()
            .get(&node)
            .map(|it| it.awaits_commit.clone())
            .unwrap_or_default()
    }

    fn targets(&self) -> MutexGuard<'_, HashMap<u64, Target>> {
        self.targets.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns a client for the `purpose` connection to `node`. It connects on first use and
    /// reconnects when necessary. `address` is used only if the pool has none for the node.
    ///
    /// # Errors
    /// If the address is invalid.
    pub(crate) fn client(
        &self,
        node: u64,
        address: &str,
        purpose: Purpose,
    ) -> Result<RaftClient<Channel>, String> {
        let mut targets = self.targets();
        let target = targets.entry(node).or_insert_with(|| Target::new(address));
        let channel = match target.channels.get(&purpose) {
            Some(channel) => channel.clone(),
            None => {
                let endpoint = endpoint(&target.address, &self.timers)?;
                let channel = (self.connect)(node, &endpoint);
                target.channels.insert(purpose, channel.clone());
                channel
            }
        };
        Ok(RaftClient::new(channel)
            .max_decoding_message_size(MAX_MESSAGE_BYTES)
            .max_encoding_message_size(MAX_MESSAGE_BYTES))
    }
}

fn endpoint(address: &str, timers: &Timers) -> Result<Endpoint, String> {
    let endpoint = Endpoint::from_shared(format!("http://{address}"))
        .map_err(|error| format!("address {address}: {error}"))?
        .connect_timeout(timers.connect)
        .tcp_nodelay(true)
        .http2_keep_alive_interval(timers.keepalive)
        .keep_alive_timeout(timers.keepalive)
        .keep_alive_while_idle(true);
    Ok(endpoint)
}
