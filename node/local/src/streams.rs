//! Keeps a long-running gRPC call open to every control node.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use fleet_trust::ExpectedPeer;
use tokio_util::task::AbortOnDropHandle;
use tonic::{
    Status,
    transport::{self, Channel},
};

use crate::{config::Endpoint, trust::Trust};

/// See [`crate::trust::Connections::spread`].
const RECONNECT_INTERVAL: Duration = Duration::from_millis(20);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// One task per control node. Dropping it cancels the tasks.
#[derive(Default)]
pub struct ControlStreams(BTreeMap<Endpoint, AbortOnDropHandle<()>>);

impl ControlStreams {
    /// Cancels the tasks of addresses that are not in `targets`, and spawns `run` for new ones.
    pub fn update<F>(
        &mut self,
        trust: &Trust,
        targets: Vec<Endpoint>,
        run: impl Fn(Connection) -> F,
    ) where
        F: Future<Output = ()> + Send + 'static,
    {
        self.0.retain(|target, _| targets.contains(target));
        for target in targets {
            if !self.0.contains_key(&target)
                && let Some(connection) = Connection::new(trust, &target)
            {
                let task = tokio::spawn(run(connection));
                self.0.insert(target, AbortOnDropHandle::new(task));
            }
        }
    }
}

/// A connection to one control node that is opened on first use. The calls of a process share it.
pub struct Connection {
    trust: Trust,
    endpoint: transport::Endpoint,
    channel: Arc<Channel>,
}

impl Connection {
    fn new(trust: &Trust, target: &Endpoint) -> Option<Self> {
        let endpoint = transport::Endpoint::from_shared(target.uri()).ok()?;
        let endpoint = endpoint.connect_timeout(CONNECT_TIMEOUT);
        let channel = shared_channel(trust, &endpoint, None);
        Some(Self {
            trust: trust.clone(),
            endpoint,
            channel,
        })
    }

    pub fn channel(&self) -> Channel {
        Channel::clone(&self.channel)
    }

    /// Handles the result of a call, which `name` identifies in the log. After an error, the next
    /// call uses a new connection, because this node's certificate may have been renewed since the
    /// old connection was opened.
    pub async fn call_ended(&mut self, name: &str, result: Result<(), Status>) {
        if let Err(status) = result {
            tracing::debug!(target = %self.endpoint.uri(), %status, "the {name} stream has ended");
            tokio::time::sleep(self.trust.connections().spread(RECONNECT_INTERVAL)).await;
            self.channel = shared_channel(&self.trust, &self.endpoint, Some(&self.channel));
        }
    }
}

fn shared_channel(
    trust: &Trust,
    endpoint: &transport::Endpoint,
    failed: Option<&Arc<Channel>>,
) -> Arc<Channel> {
    let connect = || {
        endpoint.connect_with_connector_lazy(
            trust.connector(ExpectedPeer::Control).detecting_failures(),
        )
    };
    trust.connections().share(endpoint.uri(), failed, connect)
}
