//! The sessions of workers and ingresses with the leader. The leader sends workers their
//! assignments and ingresses their routes, and both send reports.
//!
//! A session is a bidirectional gRPC stream, and lasts at most for one Raft term. A node that loses
//! leadership ends its sessions with an error that names the new leader, if it is known.

pub(crate) mod assignments;
pub(crate) mod builds;
mod found;
mod frontend_reports;
pub(crate) mod gateway;
pub(crate) mod ingress;
mod route_feed;
pub(crate) mod routes;
mod volumes;
pub(crate) mod worker;

use std::{sync::Arc, time::Duration};

use fleet_local::leader::LEADER_METADATA;
use fleet_model::{cluster::node::Role, ids::NodeId};
use fleet_raft::Leadership;
use tonic::{Request, Status, Streaming, metadata::MetadataValue};

use crate::{
    auth::access_control::{calling_node, not_a_member, wrong_node_id},
    context::Context,
};

/// The number of messages buffered for a slow worker or ingress.
const QUEUE_CAPACITY: usize = 16;

const PAUSE_PER_MESSAGE: Duration = Duration::from_millis(2);
const MAX_PAUSE: Duration = Duration::from_secs(2);

/// Wakes the sessions of workers when their orders change.
pub(crate) async fn dispatch(context: Arc<Context>) {
    context
        .while_leader(|| async {
            let mut states = context.state.clone();
            while states.changed().await.is_ok() {
                context.dispatch();
                pause_after(context.dispatcher.wake()).await;
            }
        })
        .await;
}

/// Lets changes accumulate in proportion to the messages that the last ones have caused. That bounds
/// the rate of messages, and hardly delays a small change.
pub(crate) async fn pause_after(messages: usize) {
    let pause = (PAUSE_PER_MESSAGE * messages as u32).min(MAX_PAUSE);
    if !pause.is_zero() {
        tokio::time::sleep(pause).await;
    }
}

/// An accepted session, whose first message of type `H` has been read from `reports`.
struct AcceptedSession<H, R> {
    term: u64,
    node: NodeId,
    hello: H,
    reports: Streaming<R>,
}

/// Accepts a session if this node is the leader and the caller is a member with `role`.
///
/// `parse_hello` returns the cluster id and node id that the first report claims, and its content.
async fn open<H, R>(
    context: &Context,
    call: Request<Streaming<R>>,
    role: Role,
    parse_hello: impl FnOnce(R) -> Option<(String, u64, H)>,
) -> Result<AcceptedSession<H, R>, Status> {
    let leadership = context.consensus.leadership().borrow().clone();
    if !leadership.is_self {
        return Err(not_leader(&leadership));
    }
    // Wait until the entries of earlier leaders are applied. Otherwise this leader could send
    // outdated assignments or routes that undo what those leaders have sent.
    let term = leadership.term;
    let confirmed = context.consensus.confirm_leadership(term).await;
    confirmed.map_err(|error| Status::unavailable(error.to_string()))?;

    let node = NodeId(calling_node(&call)?.name.node);
    let mut reports = call.into_inner();
    let Some((cluster, claimed, hello)) = reports.message().await?.and_then(parse_hello) else {
        return Err(Status::invalid_argument("a session must begin with hello"));
    };
    let own = &context.node.identity.cluster_id;
    if cluster != *own {
        return Err(Status::permission_denied(format!(
            "this is cluster {own}, not {cluster}"
        )));
    }
    if claimed != node.0 {
        return Err(wrong_node_id(node.0));
    }
    let state = context.local_state();
    let member = state
        .nodes
        .get(&node)
        .ok_or_else(|| not_a_member(&state, node))?;
    if !member.has(role) {
        let message = format!(
            "node {} does not have the role {}",
            member.name,
            role.as_str()
        );
        return Err(Status::permission_denied(message));
    }
    Ok(AcceptedSession {
        term,
        node,
        hello,
        reports,
    })
}

fn not_leader(leadership: &Leadership) -> Status {
    let mut status = Status::failed_precondition("this node is not the leader");
    let address = leadership
        .leader
        .as_ref()
        .filter(|_| !leadership.is_self)
        .and_then(|peer| MetadataValue::try_from(&peer.address).ok());
    if let Some(address) = address {
        status.metadata_mut().insert(LEADER_METADATA, address);
    }
    status
}

/// Waits until this node is no longer the leader of `term`, and returns the status that ends a
/// session.
async fn wait_until_deposed(context: &Context, term: u64) -> Status {
    let mut leadership = context.consensus.leadership();
    let lost = leadership.wait_for(|l| !l.is_self || l.term != term).await;
    match lost {
        Ok(leadership) => not_leader(&leadership),
        Err(_) => Status::unavailable("this node is stopping"),
    }
}

/// Waits until a node is removed from the cluster, and returns the status that ends its session.
async fn wait_until_removed(context: &Context, node: NodeId) -> Status {
    context.removal_of(node).await;
    not_a_member(&context.local_state(), node)
}
