//! Leaves a cluster: the cluster removes the node, and then the node deletes its data.

use std::{io, path::Path, sync::Arc, time::Duration};

use fleet_local::config::{Endpoint, Identity, Node, Paths, Peers};
use fleet_proto::{internal as wire, internal::membership_client::MembershipClient};
use fleet_supervisor::disk::ignore_absent;
use fleet_trust::ExpectedPeer;
use tokio::time::{Instant, sleep};
use tonic::{
    Code, Request, Status,
    transport::{Channel, Endpoint as Transport},
};

use super::{Agent, ingress_ports, membership::MembershipError, progress::Progress};

/// Long enough for the cluster to move the frontends (up to 300 s) and to copy the artefacts that
/// only this node has (up to 200 s).
const LEAVE_TIMEOUT: Duration = Duration::from_secs(530);

const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);

/// How long a leave that is moving data waits for a leader.
const ELECTION_TIMEOUT: Duration = Duration::from_secs(60);
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// The grace period for frontends that still run here, which happens only with `--force`.
const FRONTEND_GRACE: Duration = Duration::from_secs(30);

pub(super) async fn leave(
    agent: &Agent,
    request_id: String,
    force: bool,
    progress: &Progress,
) -> Result<(), MembershipError> {
    let _lock = agent.membership_lock.lock().await;
    let node = current_node(agent)?;
    progress
        .report("waiting until the frontends of this node run elsewhere")
        .await;
    let request = wire::LeaveRequest {
        request_id,
        node_id: node.identity.node_id,
        // A forced leave prepares a restore or a new join, which need the data where it is.
        moves_data: !force,
        moves: Vec::new(),
        has_ingress: true,
    };
    let removal = wait_for_removal(agent, &node, request, progress).await;
    let was_removed = removal.is_ok();
    match removal {
        Ok(warnings) => {
            for warning in warnings {
                progress.report(&format!("warning: {warning}")).await;
            }
        }
        Err(error) if force => {
            tracing::warn!(%error, "leaving although the cluster has not removed this node");
            progress.report(&format!("{error}; leaving anyway")).await;
        }
        Err(error) => {
            if let Err(error) = agent.processes.ensure(&node).await {
                tracing::error!("cannot start the ingress again: {error:#}");
            }
            return Err(error);
        }
    }
    progress.report("stopping the processes of this node").await;
    // Clearing `agent.node` ends the task that runs frontends, and the task that would restart the
    // processes that are stopped next.
    agent.node.send_replace(None);
    agent.processes.stop_all().await?;
    ingress_ports::close_others(&agent.supervisor, &[]).await;
    // Stops sharing volumes over NFS.
    fleet_worker::remove_exports(&node.identity).await;
    stop_frontends(agent).await?;
    agent.processes.stop_gateways().await?;
    fleet_worker::remove_port_filter(&node.identity);
    fleet_worker::unmount_volumes(&agent.paths.volumes());
    remove(&agent.paths.worker(), |_| {
        fleet_worker::keep_written_files(&agent.paths, &node.identity.cluster_id)
    })?;
    // Only a removal by the cluster shows that other nodes have copies.
    if was_removed {
        remove(&agent.paths.blobs(), |path| std::fs::remove_dir_all(path))?;
    }
    delete_data(&agent.paths, node.identity.log_epoch)?;
    report_kept_data(&node, was_removed, progress).await;
    progress.report("this machine has left the cluster").await;
    Ok(())
}

async fn report_kept_data(node: &Node, was_removed: bool, progress: &Progress) {
    let paths = node.paths();
    let volumes = paths.volumes().join(&node.identity.cluster_id);
    for (what, directory, limit) in [
        ("volumes", volumes, ""),
        (
            "builds and snapshots",
            paths.blobs(),
            "; the next cluster on this machine deletes those that it does not list",
        ),
    ] {
        if !directory
            .read_dir()
            .is_ok_and(|mut all| all.next().is_some())
        {
            continue;
        }
        let directory = directory.display();
        let text = match was_removed {
            true => format!("the cluster no longer uses the {what} that remain in {directory}"),
            false => format!(
                "the {what} of this node are kept in {directory}; they are used again if this \
                 machine restores a backup of the cluster, or joins it after `fleet node remove \
                 {} --force`{limit}",
                node.identity.name
            ),
        };
        progress.report(&text).await;
    }
}

/// Returns this node's identity and settings. After a failed leave, `agent.node` is already
/// cleared, so they are read from disk.
fn current_node(agent: &Agent) -> Result<Arc<Node>, MembershipError> {
    if let Some(node) = agent.node.borrow().clone() {
        return Ok(node);
    }
    Identity::read(&agent.paths)?.ok_or(MembershipError::NotAMember)?;
    Ok(Arc::new(Node::load(agent.settings.clone())?))
}

/// Repeats the request for as long as the cluster moves this node's data, and reports the progress.
/// Returns the cluster's warnings.
async fn wait_for_removal(
    agent: &Agent,
    node: &Node,
    mut request: wire::LeaveRequest,
    progress: &Progress,
) -> Result<Vec<String>, MembershipError> {
    let (mut reported, mut retry_until) = (String::new(), None);
    loop {
        let response = match request_removal(node, &request).await {
            // A move can take hours, and continues through an election.
            Err(MembershipError::Unreachable(_))
                if !reported.is_empty()
                    && Instant::now()
                        < *retry_until.get_or_insert(Instant::now() + ELECTION_TIMEOUT) =>
            {
                sleep(RETRY_DELAY).await;
                continue;
            }
            result => result?,
        };
        if response.pending.is_empty() {
            return Ok(response.warnings);
        }
        if response.pending != reported {
            progress.report(&response.pending).await;
        }
        if response.stop_ingress {
            super::processes::drain_ingresses(&agent.supervisor).await;
            request.has_ingress = false;
        }
        (reported, request.moves, retry_until) = (response.pending, response.moves, None);
    }
}

async fn request_removal(
    node: &Node,
    request: &wire::LeaveRequest,
) -> Result<wire::LeaveResponse, MembershipError> {
    let mut errors = Vec::new();
    for address in Peers::read(&node.paths()).control {
        let mut request = Request::new(request.clone());
        request.set_timeout(LEAVE_TIMEOUT);
        let result = match membership_client(node, &address).await {
            Ok(mut client) => client.leave(request).await,
            Err(status) => Err(status),
        };
        match result {
            Ok(response) => return Ok(response.into_inner()),
            Err(status) if status.code() == Code::Unavailable => {
                errors.push(format!("{address}: {}", status.message()));
            }
            Err(status) => return Err(MembershipError::Refused(Box::new(status))),
        }
    }
    Err(MembershipError::Unreachable(errors.join("; ")))
}

pub(super) async fn membership_client(
    node: &Node,
    address: &Endpoint,
) -> Result<MembershipClient<Channel>, Status> {
    let failed = |error: tonic::transport::Error| Status::unavailable(error.to_string());
    let transport = Transport::from_shared(address.uri()).map_err(failed)?;
    let transport = transport.connect_timeout(CONNECT_TIMEOUT);
    let channel = node.trust.connect(&transport, ExpectedPeer::Control).await;
    channel.map(MembershipClient::new).map_err(failed)
}

async fn stop_frontends(agent: &Agent) -> Result<(), MembershipError> {
    for process in agent.supervisor.list().await? {
        agent.supervisor.stop(&process.id, FRONTEND_GRACE).await?;
        agent.supervisor.forget(&process.id).await?;
    }
    Ok(())
}

/// Deletes the identity after the data, so that an interrupted call can be repeated. The
/// certificates are deleted last, because the agent cannot start with an identity but without them.
fn delete_data(paths: &Paths, log_epoch: u64) -> Result<(), MembershipError> {
    // Each restore or recovery starts a new Raft log (epoch) and leaves the earlier ones on disk.
    let logs =
        (0..=log_epoch).flat_map(|e| [paths.raft_of_epoch(e), paths.raft_snapshots_of_epoch(e)]);
    for directory in logs.chain([paths.git(), paths.history(), paths.worker()]) {
        remove(&directory, |path| std::fs::remove_dir_all(path))?;
    }
    // Not fatal: the log writer may still be adding the last lines of the frontends.
    let store = fleet_logs::Store::new(&paths.logs());
    if let Err(error) = remove(store.root(), |path| std::fs::remove_dir_all(path)) {
        tracing::warn!(%error, "cannot delete the logs of apps");
    }
    let files = [
        paths.route_table(),
        paths.node_table(),
        paths.frontend_table(),
        paths.first_start(),
        paths.peers(),
        paths.identity(),
        paths.location(),
    ];
    for file in files {
        remove(&file, |path| std::fs::remove_file(path))?;
    }
    remove(&paths.trust(), |path| std::fs::remove_dir_all(path))
}

fn remove(path: &Path, remove: impl Fn(&Path) -> io::Result<()>) -> Result<(), MembershipError> {
    ignore_absent(remove(path)).map_err(|source| MembershipError::Remove {
        path: path.to_owned(),
        source,
    })
}
