//! `node`: the machines of the cluster.

pub(super) mod add;
mod local;
mod token;

use std::collections::BTreeMap;
use std::time::Duration;

use fleet_proto::v1::nodes_client::NodesClient;
use fleet_proto::v1::{
    ChangeNodeRequest, ChangeNodeResponse, DescribeNodeRequest, DrainNodeRequest, ListNodesRequest,
    ListNodesResponse, Node, NodeDescription, NodeRole, RemoveNodeRequest, SetMovesRequest,
    SetNodeLabelsRequest,
};

use super::receipt;
use crate::args::{LabelsVerb, NodeVerb, Role};
use crate::connection::{Method, request_id};
use crate::failure::{Failure, Result};
use crate::session::Session;
use crate::view::{NodeDescriptionView, NodeList};

pub(super) async fn run(session: &mut Session, verb: NodeVerb) -> Result {
    match verb {
        NodeVerb::Add(options) => Box::pin(add::run(session, options)).await,
        NodeVerb::List => list(session).await,
        NodeVerb::Describe { node } => describe(session, node).await,
        NodeVerb::Token(verb) => token::run(session, verb).await,
        NodeVerb::Drain {
            node,
            deadline,
            move_data,
        } => drain(session, node, deadline, move_data).await,
        NodeVerb::Undrain { node } => {
            change(session, NodesClient::undrain, "Undraining", node, false).await
        }
        NodeVerb::Promote { node, undo } => {
            change(session, NodesClient::promote, "Promoting", node, undo).await
        }
        NodeVerb::Demote { node, undo } => {
            change(session, NodesClient::demote, "Demoting", node, undo).await
        }
        NodeVerb::Remove { node, force } => remove(session, node, force).await,
        NodeVerb::Moves { per_minute } => set_moves(session, per_minute).await,
        NodeVerb::Labels(verb) => set_labels(session, verb).await,
        NodeVerb::Init { name, domain } => local::init(session, name, domain).await,
        NodeVerb::Join(options) => local::join(session, options).await,
        NodeVerb::Leave { force } => local::leave(session, force).await,
        NodeVerb::Status => local::status(session).await,
        NodeVerb::Disk => local::disk_usage(session).await,
        NodeVerb::ReplaceIngress => local::replace_ingress(session).await,
        NodeVerb::Reconnect { addresses } => local::reconnect(session, addresses).await,
    }
}

async fn list(session: &mut Session) -> Result {
    let list = NodeList::new(&list_nodes(session).await?);
    session.console.print(&list, NodeList::text)
}

pub(super) async fn list_nodes(session: &mut Session) -> Result<Vec<Node>> {
    let stale = session.globals.stale;
    let request = |page_size, page_token| ListNodesRequest {
        stale,
        page_size,
        page_token,
    };
    let split = |page: ListNodesResponse| (page.nodes, page.next_page_token);
    session.pages(NodesClient::list, request, split, None).await
}

async fn describe(session: &mut Session, node: String) -> Result {
    let view = NodeDescriptionView::from(&description(session, node).await?);
    session.console.print(&view, NodeDescriptionView::text)
}

async fn description(session: &mut Session, node: String) -> Result<NodeDescription> {
    let stale = session.globals.stale;
    let response = session.read(NodesClient::describe, DescribeNodeRequest { node, stale });
    Ok(response.await?.description.unwrap_or_default())
}

async fn drain(
    session: &mut Session,
    node: String,
    deadline: Option<Duration>,
    move_data: bool,
) -> Result {
    let message = format!("Draining {node}... OK");
    let request = DrainNodeRequest {
        request_id: request_id(),
        node,
        deadline_ms: deadline.map(millis),
        move_data,
    };
    if move_data {
        session.wait_by_default();
    }
    let response = session.write(NodesClient::drain, request).await?;
    receipt::report(session, response.receipt, &message).await
}

/// Undrains a node, or makes it a Raft voter (promote) or non-voter (demote). `undo` lets the
/// cluster choose again whether the node votes.
async fn change<C>(
    session: &mut Session,
    method: impl Method<C, ChangeNodeRequest, ChangeNodeResponse>,
    action: &str,
    node: String,
    undo: bool,
) -> Result {
    let message = match undo {
        true => format!("Letting the cluster choose whether {node} votes... OK"),
        false => format!("{action} {node}... OK"),
    };
    let request = ChangeNodeRequest {
        request_id: request_id(),
        node,
        undo,
    };
    let response = session.write(method, request).await?;
    receipt::report(session, response.receipt, &message).await
}

async fn remove(session: &mut Session, node: String, force: bool) -> Result {
    if !session.globals.no_confirm {
        // Report an unknown node before the prompt.
        let found = description(session, node.clone()).await?.node;
        super::kept::announce_only_copies(session, &found.unwrap_or_default().name).await?;
        let prompt = format!("Type {node} to remove that node permanently");
        session.confirm(&node, &prompt)?;
    }
    let message = format!("Removing {node}... OK");
    let request = RemoveNodeRequest {
        request_id: request_id(),
        node,
        force,
    };
    let response = session.write(NodesClient::remove, request).await?;
    receipt::report(session, response.receipt, &message).await
}

async fn set_labels(session: &mut Session, verb: LabelsVerb) -> Result {
    let (node, set, unset) = match verb {
        LabelsVerb::Set { node, labels } => (node, parse_labels(&labels)?, Vec::new()),
        LabelsVerb::Unset { node, keys } => (node, BTreeMap::new(), keys),
    };
    let message = format!("Labelling {node}... OK");
    let request = SetNodeLabelsRequest {
        request_id: request_id(),
        node,
        set,
        unset,
    };
    let response = session.write(NodesClient::set_labels, request).await?;
    receipt::report(session, response.receipt, &message).await
}

/// Limits how many frontends rebalancing moves between nodes per minute.
async fn set_moves(session: &mut Session, per_minute: u32) -> Result {
    let request = SetMovesRequest {
        request_id: request_id(),
        per_minute,
    };
    let response = session.write(NodesClient::set_moves, request).await?;
    let message = format!("Limiting moves to {per_minute} per minute... OK");
    receipt::report(session, response.receipt, &message).await
}

fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

fn api_role(role: Role) -> i32 {
    match role {
        Role::Control => NodeRole::Control.into(),
        Role::Worker => NodeRole::Worker.into(),
        Role::Ingress => NodeRole::Ingress.into(),
    }
}

fn parse_labels(labels: &[String]) -> Result<BTreeMap<String, String>> {
    let split = |label: &String| match label.split_once('=') {
        Some((key, value)) if !key.is_empty() => Ok((key.to_owned(), value.to_owned())),
        _ => Err(Failure::usage(format!("\"{label}\" is not KEY=VALUE"))),
    };
    labels.iter().map(split).collect()
}
