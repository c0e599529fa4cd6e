//! Carries out a rotation of the cluster key or of the operator token.
//!
//! A new key is stored on all control nodes before one command selects it. All later steps follow
//! from the state, so any node can fail at any time.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use fleet_local::trust::{
    OPERATOR_TOKEN_PURPOSE, PURPOSES, read_operator_token, write_cluster_key, write_operator_token,
};
use fleet_model::{
    State,
    cluster::node::{Node, Role},
    command::Rotation,
    ids::NodeId,
};
use fleet_proto::internal::{
    StoreKeysRequest, StoreKeysResponse,
    key_ring_client::KeyRingClient,
    key_ring_server::{KeyRing, KeyRingServer},
};
use fleet_trust::{ClusterKey, ExpectedPeer, SealError};
use tokio::time::timeout;
use tonic::{Request, Response, Status};

use crate::{
    context::{Context, forward, periodic::RETRY_DELAY},
    errors::failed_precondition,
};

const STORE_TIMEOUT: Duration = Duration::from_secs(3);
const STEP_INTERVAL: Duration = Duration::from_millis(500);
/// A command has the old and the new values, and must fit into a log entry.
const RESEAL_BYTES: usize = 128 << 10;

pub(crate) fn service(context: Arc<Context>) -> KeyRingServer<impl KeyRing> {
    KeyRingServer::new(Service(context))
}

struct Service(Arc<Context>);

#[tonic::async_trait]
impl KeyRing for Service {
    async fn store(
        &self,
        request: Request<StoreKeysRequest>,
    ) -> Result<Response<StoreKeysResponse>, Status> {
        let add = |keys: &mut ClusterKey| {
            ClusterKey::parse(&request.get_ref().keys).map(|new| keys.add(&new))
        };
        change_keys(&self.0, add)
            .await
            .map_err(|error| Status::internal(format!("{error:#}")))?;
        Ok(Response::new(StoreKeysResponse {}))
    }
}

/// Stores `key` on every control node, and returns these nodes.
pub(crate) async fn distribute(
    context: &Context,
    state: &State,
    key: &ClusterKey,
) -> Result<BTreeSet<NodeId>, Status> {
    let mut stored_on = BTreeSet::new();
    for node in state.nodes_with(Role::Control) {
        let stored = timeout(STORE_TIMEOUT, store_on(context, node, key)).await;
        if let Err(status) = stored.unwrap_or_else(|_| Err(Status::unavailable("no response"))) {
            let message = format!(
                "the key was not replaced, because node {} cannot store it: {}",
                node.name,
                status.message()
            );
            return Err(failed_precondition(
                "NOT_READY",
                message,
                "start, upgrade or remove that node, and run the command again",
            ));
        }
        stored_on.insert(node.id);
    }
    Ok(stored_on)
}

async fn store_on(context: &Context, node: &Node, key: &ClusterKey) -> Result<(), Status> {
    let channel = forward::connect(context, &node.address, ExpectedPeer::Node(node.id.0)).await?;
    let request = StoreKeysRequest { keys: key.reveal() };
    KeyRingClient::new(channel).store(request).await.map(drop)
}

/// Writes the file before the change takes effect.
async fn change_keys(
    context: &Context,
    change: impl FnOnce(&mut ClusterKey) -> Result<(), SealError>,
) -> anyhow::Result<()> {
    let _writing = context.key_file.lock().await;
    let mut keys = context.cluster_key();
    change(&mut keys)?;
    if keys.reveal() != context.cluster_key().reveal() {
        write_cluster_key(&context.node.paths(), &keys)?;
        context.keys.send_replace(keys);
    }
    Ok(())
}

/// Returns the operator token if it was rotated.
pub(crate) fn operator_token(context: &Context, state: &State) -> Option<String> {
    let plain = context.cluster_key().open(
        OPERATOR_TOKEN_PURPOSE,
        state.trust.sealed_operator.as_ref()?,
    );
    String::from_utf8(plain.ok()?).ok()
}

/// Brings the files of this node into line with its state.
pub(crate) async fn adopt(context: &Context) -> anyhow::Result<()> {
    let choice = || context.state.borrow().trust.keys;
    change_keys(context, |keys| {
        choice().map_or(Ok(()), |it| keys.select(it.sealing, it.deriving))
    })
    .await?;
    let (_writing, paths) = (context.key_file.lock().await, context.node.paths());
    if let Some(token) = operator_token(context, &context.local_state())
        && read_operator_token(&paths).as_ref() != Some(&token)
    {
        write_operator_token(&paths, &token)?;
    }
    Ok(())
}

pub(crate) async fn run(context: Arc<Context>) {
    let inputs = |it: &State| {
        (
            context.is_own_cluster(it),
            it.format,
            it.trust.keys,
            it.trust.operator.clone(),
        )
    };
    let mut states = context.state.clone();
    loop {
        let seen = inputs(&states.borrow());
        let pause = match step(&context).await {
            Ok(true) => Duration::MAX,
            Ok(false) => STEP_INTERVAL,
            Err(error) => {
                tracing::error!("cannot complete a rotation: {error:#}");
                RETRY_DELAY
            }
        };
        if let Ok(Err(_)) = timeout(pause, states.wait_for(|state| inputs(state) != seen)).await {
            return;
        }
    }
}

/// Returns whether this node has nothing left that is unencrypted or under an older key.
async fn step(context: &Context) -> anyhow::Result<bool> {
    let state = context.local_state();
    if !context.is_own_cluster(&state) {
        return Ok(true);
    }
    adopt(context).await?;
    let Some(keys) = state.trust.keys else {
        let is_new = !state.was_upgraded();
        return Ok(is_new || context.consensus.erase_through(state.format_since).await?);
    };
    let values = resealed(&context.cluster_key(), &state);
    if values.is_empty() {
        return Ok(context.consensus.erase_through(keys.index).await?);
    }
    if context.is_leader() {
        context.propose(&Rotation::Reseal(values).into()).await?;
    }
    Ok(false)
}

fn resealed(key: &ClusterKey, state: &State) -> BTreeMap<Arc<[u8]>, Arc<[u8]>> {
    let (mut values, mut bytes) = (BTreeMap::new(), 0);
    for old in state.sealed_values() {
        if bytes < RESEAL_BYTES
            && let Some(new) = PURPOSES.iter().find_map(|it| key.reseal(it, &old))
        {
            bytes += new.len();
            values.insert(old, new.into());
        }
    }
    values
}
