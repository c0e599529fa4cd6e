//! `node add`: installs fleet on hosts over SSH, and joins them to the cluster.

use std::time::Duration;

use clap::ValueEnum as _;
use fleet_proto::v1::cluster_client::ClusterClient;
use fleet_proto::v1::domains_client::DomainsClient;
use fleet_proto::v1::trust_client::TrustClient;
use fleet_proto::v1::{
    ClusterStatusRequest, CreateTokenRequest, GetClusterDomainRequest, GetProtectionRequest, Node,
    NodeRole, NodeState, RaftRole, RevokeTokenRequest,
};
use tokio::time::{Instant, sleep};

use super::{api_role, list_nodes, parse_labels};
use crate::args::{AddArgs, Role};
use crate::connection::request_id;
use crate::failure::{Failure, Result};
use crate::hosts::{Hosts, Packages, PlannedNode, check_address_is_free, working_controls};
use crate::session::Session;
use crate::view::HostsView;

const READY_TIMEOUT: Duration = Duration::from_secs(120);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

pub(super) async fn run(session: &mut Session, options: AddArgs) -> Result {
    parse_labels(&options.labels)?;
    let cluster = session
        .read(ClusterClient::status, ClusterStatusRequest {})
        .await?;
    let request = GetClusterDomainRequest { stale: false };
    let domain = session
        .read(DomainsClient::get_cluster_domain, request)
        .await?
        .domain;
    let version = cluster.version.split(' ').next().unwrap_or_default();
    let directory = options.packages.as_deref();
    let packages = Packages::find(&session.invocation, directory, version).await?;
    if version != packages.version {
        let message = format!(
            "the cluster runs fleet {version}, and the packages are of {}",
            packages.version
        );
        return Err(Failure::invalid(message).hint(
            "use the packages of the cluster's version, or first run fleet cluster upgrade HOST...",
        ));
    }
    check_permission(session, &options.roles).await?;
    let nodes = list_nodes(session).await?;
    let roles = options.roles.iter().filter_map(Role::to_possible_value);
    let roles = Vec::from_iter(roles.map(|it| it.get_name().to_owned()));
    let mut hosts = Hosts::connect(session, &options.hosts, &roles).await?;
    hosts.accepts_unfit = options.force;
    let id = Some(cluster.cluster_id.as_str());
    let planned = hosts
        .prepare(&mut session.console, &packages, id, &nodes)
        .await?;
    hosts
        .install(&mut session.console, &packages, &planned)
        .await?;
    let flags = roles.iter().map(|it| format!("--role={it}"));
    let flags =
        Vec::from_iter(flags.chain(options.labels.iter().map(|it| format!("--label={it}"))));
    join(session, &mut hosts, &planned, &options.roles, &flags).await?;
    let nodes = wait_until_ready(session, &planned).await?;
    // Behind NAT, the cluster does not know the addresses at which this machine reaches it.
    let reached = planned
        .iter()
        .filter_map(|it| it.addresses.for_client.clone());
    session.reached_addresses.extend(reached);
    let view = HostsView::new(&domain, &planned);
    session.console.print(&view, |it| {
        it.text("Add to the DNS records of the cluster and its apps")
    })?;
    if working_controls(&nodes).count() >= 3
        && !session
            .read(ClusterClient::get_protection, GetProtectionRequest {})
            .await?
            .on
    {
        let note = "with three servers, you can enable high availability, and survive the loss of any one: fleet cluster protect";
        session.console.notes(&[note.to_owned()]);
    }
    Ok(())
}

/// The installation can outlast a join token, so this one only proves that the user may create it.
async fn check_permission(session: &mut Session, roles: &[Role]) -> Result {
    let (id, _) = create_token(session, roles, 1).await?;
    let request_id = request_id();
    let revoked = session.write(
        TrustClient::revoke_token,
        RevokeTokenRequest { request_id, id },
    );
    revoked.await.map(drop)
}

/// Returns the id and the token.
async fn create_token(
    session: &mut Session,
    roles: &[Role],
    uses: usize,
) -> Result<(String, String)> {
    let request = CreateTokenRequest {
        request_id: request_id(),
        roles: roles.iter().copied().map(api_role).collect(),
        ttl_ms: 0,
        uses: u32::try_from(uses).unwrap_or(u32::MAX),
    };
    let created = session.write(TrustClient::create_token, request).await?;
    Ok((created.about.unwrap_or_default().id, created.token))
}

/// Joins those of `planned` that are new. `flags` are for `fleet node join`.
pub(in crate::commands) async fn join(
    session: &mut Session,
    hosts: &mut Hosts,
    planned: &[PlannedNode],
    roles: &[Role],
    flags: &[String],
) -> Result {
    let new = Vec::from_iter(
        planned
            .iter()
            .filter(|it| it.is_new)
            .map(|it| it.host.as_str()),
    );
    if new.is_empty() {
        return Ok(());
    }
    let mut nodes = list_nodes(session).await?;
    // `cluster create` has planned without knowing the nodes.
    for node in planned.iter().filter(|it| it.is_new) {
        check_address_is_free(&node.host, &node.addresses, &nodes)?;
    }
    let (_, token) = create_token(session, roles, new.len()).await?;
    nodes.retain(|it| it.roles().any(|role| role == NodeRole::Control));
    nodes.sort_by_key(|it| it.state() != NodeState::Ready);
    let arguments = nodes.iter().map(|it| &it.address).chain(flags);
    let arguments = Vec::from_iter(arguments.map(String::as_str));
    hosts
        .join(&mut session.console, &new, &token, &arguments)
        .await
}

/// Returns all nodes, once those of `planned` work in all their roles.
pub(in crate::commands) async fn wait_until_ready(
    session: &mut Session,
    planned: &[PlannedNode],
) -> Result<Vec<Node>> {
    let deadline = Instant::now() + session.globals.timeout.unwrap_or(READY_TIMEOUT);
    session.console.begin_task("Waiting for the nodes");
    loop {
        let nodes = list_nodes(session).await?;
        let waits = Vec::from_iter(planned.iter().filter_map(|it| wait_reason(it, &nodes)));
        if waits.is_empty() {
            session.console.end_task("OK");
            return Ok(nodes);
        }
        if Instant::now() >= deadline {
            return Err(Failure::timed_out(waits.join("\n")).hint(
                "see fleet cluster status, and fleet node status on that host; then run this command again",
            ));
        }
        session.console.task_progress(&waits);
        sleep(POLL_INTERVAL).await;
    }
}

fn wait_reason(planned: &PlannedNode, nodes: &[Node]) -> Option<String> {
    let host = &planned.host;
    let Some(node) = nodes.iter().find(|it| it.name == planned.name) else {
        return Some(format!("{host}: the cluster has no node {}", planned.name));
    };
    let is_control = node.roles().any(|it| it == NodeRole::Control);
    let state = match node.state() {
        NodeState::Ready if is_control && node.raft_role() == RaftRole::None => {
            "without the log".to_owned()
        }
        NodeState::Ready | NodeState::Draining => return None,
        state => format!("{state:?}").to_lowercase(),
    };
    Some(format!("{host}: node {} is {state}", node.name))
}
