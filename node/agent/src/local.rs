//! `fleet.v1.Local`: the API for an operator on this machine, on a Unix socket.
//!
//! File permissions are the only access control: the directory has mode 0700 and the socket 0600.

use std::{os::unix::fs::PermissionsExt as _, sync::Arc};

use anyhow::Context as _;
use fleet_local::{
    config::{IdentityError, Node},
    trust::read_operator_token,
};
use fleet_model::cluster::node::Role;
use fleet_proto::v1::{
    self,
    local_server::{Local, LocalServer},
};
use fleet_supervisor::{Phase, ProcessInfo, disk::ignore_absent};
use fleet_trust::Fingerprint;
use prost::Message as _;
use tokio::{net::UnixListener, sync::mpsc, task::JoinHandle};
use tokio_stream::wrappers::{ReceiverStream, UnixListenerStream};
use tonic::{Code, Request, Response, Status, transport::Server};

use super::{
    Agent, bucket_restore, disk_usage, init,
    join::join,
    leave::leave,
    membership::{MembershipError, check_name, require_member},
    progress::Progress,
    ready,
    reconnect::reconnect,
    recover::recover,
    restore::restore,
};

/// Binds the socket and serves it until the agent exits.
pub(super) fn serve(agent: Arc<Agent>) -> anyhow::Result<JoinHandle<anyhow::Result<()>>> {
    let path = agent.paths.agent_socket();
    let failed = || format!("failed listening on {}", path.display());
    // A killed agent leaves its socket behind. This agent holds the lock file of the data
    // directory, which guarantees that no other agent is running.
    ignore_absent(std::fs::remove_file(&path)).with_context(failed)?;
    let listener = UnixListener::bind(&path).with_context(failed)?;
    std::fs::set_permissions(&path, std::fs::Permissions::from_mode(0o600)).with_context(failed)?;
    let server = Server::builder()
        .layer(fleet_local::error_details::ErrorDetailsLayer)
        .add_service(super::upgrade::service(agent.clone()))
        .add_service(LocalServer::new(Service(agent)));
    let served = server.serve_with_incoming(UnixListenerStream::new(listener));
    Ok(tokio::spawn(async move {
        served.await.context("the local socket failed")
    }))
}

struct Service(Arc<Agent>);

type ProgressStream = ReceiverStream<Result<v1::LocalProgress, Status>>;

#[tonic::async_trait]
impl Local for Service {
    async fn init(
        &self,
        call: Request<v1::InitRequest>,
    ) -> Result<Response<v1::InitResponse>, Status> {
        let request = call.into_inner();
        check_name(&request.name)?;
        let node = init::init(&self.0, &request.name, &request.domain).await?;
        wait_ready(&node).await;
        Ok(Response::new(init_response(&node)))
    }

    async fn join(
        &self,
        call: Request<v1::JoinRequest>,
    ) -> Result<Response<v1::JoinResponse>, Status> {
        let request = call.into_inner();
        check_name(&request.name)?;
        let node = join(&self.0, request).await?;
        wait_ready(&node).await;
        let address = match node.settings.roles.has(Role::Control) {
            true => node.settings.advertise.to_string(),
            false => String::new(),
        };
        Ok(Response::new(v1::JoinResponse {
            cluster_id: node.identity.cluster_id.clone(),
            node_id: node.identity.node_id,
            name: node.identity.name.clone(),
            notes: Vec::from_iter((!address.is_empty() && node.control_addresses().len() == 3).then(|| {
                "with three servers, apps and their data can survive the loss of any one: fleet cluster protect".to_owned()
            })),
            address,
        }))
    }

    type LeaveStream = ProgressStream;

    async fn leave(
        &self,
        call: Request<v1::LeaveRequest>,
    ) -> Result<Response<Self::LeaveStream>, Status> {
        let request = call.into_inner();
        let agent = self.0.clone();
        Ok(stream_progress(async move |progress| {
            Ok(leave(&agent, request.request_id, request.force, &progress).await?)
        }))
    }

    async fn status(
        &self,
        _: Request<v1::LocalStatusRequest>,
    ) -> Result<Response<v1::LocalStatusResponse>, Status> {
        let agent = &self.0;
        let mut response = v1::LocalStatusResponse {
            version: fleet_local::version::get().to_owned(),
            data_dir: agent.paths.root().display().to_string(),
            processes: processes(agent).await,
            ..v1::LocalStatusResponse::default()
        };
        let node = agent.node.borrow().clone();
        if let Some(node) = node {
            response.initialised = true;
            response.cluster_id.clone_from(&node.identity.cluster_id);
            response.node_id = node.identity.node_id;
            response.name.clone_from(&node.identity.name);
            response.domain.clone_from(&node.identity.domain);
            response.addresses = addresses(&node);
            response.operator_token = read_operator_token(&agent.paths).unwrap_or_default();
            response.authorities = authorities(&node);
            response.certificate_expires = certificate_expiry(&node);
            response.problems = agent.alarms.details();
            response.refused = agent.refusal_reason.borrow().clone().unwrap_or_default();
        }
        Ok(Response::new(response))
    }

    async fn disk_usage(
        &self,
        _: Request<v1::DiskUsageRequest>,
    ) -> Result<Response<v1::DiskUsageResponse>, Status> {
        let root = self.0.paths.root().to_owned();
        tokio::task::spawn_blocking(move || disk_usage::measure(&root))
            .await
            .map_err(|_| Status::internal("measuring the data directory panicked"))?
            .map(Response::new)
            .map_err(|error| {
                Status::internal(format!("cannot measure the data directory: {error}"))
            })
    }

    async fn restore(
        &self,
        call: Request<tonic::Streaming<v1::RestoreRequest>>,
    ) -> Result<Response<v1::RestoreResponse>, Status> {
        let restored = restore(&self.0, call.into_inner()).await?;
        wait_ready(&restored.node).await;
        Ok(Response::new(v1::RestoreResponse {
            founded: Some(init_response(&restored.node)),
            ..restored.response
        }))
    }

    type RestoreFromBucketStream = ReceiverStream<Result<v1::BucketRestoreResponse, Status>>;

    async fn restore_from_bucket(
        &self,
        call: Request<v1::BucketRestoreRequest>,
    ) -> Result<Response<Self::RestoreFromBucketStream>, Status> {
        let (agent, (responses, stream)) = (self.0.clone(), mpsc::channel(4));
        tokio::spawn(async move {
            let last = match bucket_restore::restore(&agent, call.into_inner(), &responses).await {
                Ok((node, mut result)) => {
                    wait_ready(&node).await;
                    result.restored.get_or_insert_default().founded = Some(init_response(&node));
                    let part = Some(v1::bucket_restore_response::Part::Result(result));
                    Ok(v1::BucketRestoreResponse { part })
                }
                Err(error) => Err(error.into()),
            };
            // The client can disconnect at any time.
            let _ = responses.send(last).await;
        });
        Ok(Response::new(ReceiverStream::new(stream)))
    }

    async fn recover(
        &self,
        _: Request<v1::RecoverRequest>,
    ) -> Result<Response<v1::RecoverResponse>, Status> {
        let agent = self.0.clone();
        // Recovery runs in a separate task, so that it completes even if the client disconnects.
        let recovered = tokio::spawn(async move { recover(&agent).await }).await;
        let (node, response) = recovered.map_err(|error| Status::internal(error.to_string()))??;
        wait_ready(&node).await;
        Ok(Response::new(response))
    }

    type ReconnectStream = ProgressStream;

    async fn reconnect(
        &self,
        call: Request<v1::ReconnectRequest>,
    ) -> Result<Response<Self::ReconnectStream>, Status> {
        let node = require_member(&self.0)?;
        Ok(stream_progress(async move |progress| {
            reconnect(&node, &call.get_ref().addresses, &progress).await
        }))
    }

    type ReplaceIngressStream = ProgressStream;

    async fn replace_ingress(
        &self,
        _: Request<v1::ReplaceIngressRequest>,
    ) -> Result<Response<Self::ReplaceIngressStream>, Status> {
        let node = require_member(&self.0)?;
        if !node.settings.roles.has(Role::Ingress) {
            return Err(Status::failed_precondition("this node has no ingress"));
        }
        let agent = self.0.clone();
        Ok(stream_progress(async move |progress| {
            progress
                .report("starting a new ingress on the same sockets")
                .await;
            let replaced = agent.processes.replace_ingress(&node).await;
            let started = replaced.map_err(|error| Status::aborted(format!("{error:#}")))?;
            let pid = started.pid.unwrap_or_default();
            progress
                .report(&format!(
                    "the new ingress serves (pid {pid}); the old one finishes its requests"
                ))
                .await;
            Ok(())
        }))
    }
}

/// Streams the progress of `work`. The work completes even if the client disconnects.
fn stream_progress<F>(work: impl FnOnce(Progress) -> F) -> Response<ProgressStream>
where
    F: Future<Output = Result<(), Status>> + Send + 'static,
{
    let (lines, stream) = mpsc::channel(16);
    let progress = Progress::new(lines);
    let work = work(progress.clone());
    tokio::spawn(async move {
        if let Err(status) = work.await {
            progress.fail(status).await;
        }
    });
    Response::new(ReceiverStream::new(stream))
}

fn init_response(node: &Node) -> v1::InitResponse {
    v1::InitResponse {
        cluster_id: node.identity.cluster_id.clone(),
        node_id: node.identity.node_id,
        name: node.identity.name.clone(),
        address: node.settings.advertise.to_string(),
        operator_token: read_operator_token(&node.paths()).unwrap_or_default(),
        domain: node.identity.domain.clone(),
        authority: authorities(node).pop().unwrap_or_default(),
    }
}

/// On a control node, waits for the control process. Only logs a warning if it does not become
/// ready.
async fn wait_ready(node: &Node) {
    if node.settings.roles.has(Role::Control) && !ready::wait_for_control(node).await {
        tracing::warn!("the control process is not ready yet; see its log in the data directory");
    }
}

/// Returns the fingerprints of the trusted CAs.
fn authorities(node: &Node) -> Vec<String> {
    let credentials = node.trust.credentials();
    let fingerprints = credentials.authorities().iter().map(Fingerprint::of);
    fingerprints
        .map(|fingerprint| fingerprint.to_string())
        .collect()
}

fn certificate_expiry(node: &Node) -> Option<v1::Instant> {
    let (_, expires) = node.trust.validity();
    let since = expires.duration_since(std::time::UNIX_EPOCH).ok()?;
    let unix_ms = u64::try_from(since.as_millis()).ok()?;
    Some(v1::Instant { unix_ms })
}

fn addresses(node: &Node) -> Vec<String> {
    let addresses = node.control_addresses();
    addresses.iter().map(ToString::to_string).collect()
}

async fn processes(agent: &Agent) -> Vec<v1::LocalProcess> {
    let process = |name: &str, pid| v1::LocalProcess {
        name: name.to_owned(),
        pid,
        state: "running".to_owned(),
        restarts: 0,
    };
    let mut processes = vec![process("agent", std::process::id())];
    // Errors are ignored, because a partial status is still useful.
    if let Ok(supervisor) = agent.supervisor.ping().await {
        // The supervisor runs the node's processes. The API keeps its name from 0.1.0, "holder".
        processes.push(process("holder", supervisor.pid));
    }
    let managed = agent.processes.list().await.unwrap_or_default();
    processes.extend(managed.iter().map(managed_process));
    processes
}

/// Describes a process that the supervisor runs for the agent. `ingress-3` is shown as `ingress`.
fn managed_process(process: &ProcessInfo) -> v1::LocalProcess {
    let name = process.id.as_str();
    let state = match process.phase {
        Phase::Starting | Phase::Running => "running",
        Phase::BackingOff => "backing off",
        Phase::Stopping | Phase::Clearing => "ending",
        Phase::Exited => "stopped",
    };
    v1::LocalProcess {
        name: name
            .split_once('-')
            .map_or(name, |(name, _)| name)
            .to_owned(),
        pid: process.pid.unwrap_or_default(),
        state: state.to_owned(),
        restarts: process.starts.saturating_sub(1),
    }
}

/// Adds a reason and a hint.
impl From<MembershipError> for Status {
    fn from(error: MembershipError) -> Self {
        let (code, reason, hint) = match &error {
            MembershipError::Identity(IdentityError::Taken { .. }) => (
                Code::FailedPrecondition,
                "ALREADY_MEMBER",
                "leave first: fleet node leave",
            ),
            MembershipError::NotAMember => (
                Code::FailedPrecondition,
                "NOT_A_MEMBER",
                "fleet node init, or fleet node join",
            ),
            MembershipError::NeedsControl => (
                Code::FailedPrecondition,
                "NEEDS_CONTROL",
                "add control to the roles of this node",
            ),
            MembershipError::Address(error) => {
                (Code::FailedPrecondition, "UNUSABLE_ADDRESS", error.hint())
            }
            MembershipError::Quorum { .. } => (
                Code::FailedPrecondition,
                "QUORUM",
                "fleet cluster status shows what is wrong; nodes that will never come back are removed \
                 by fleet node remove",
            ),
            MembershipError::Domain(_) => (
                Code::InvalidArgument,
                "INVALID_DOMAIN",
                "apps get subdomains of it",
            ),
            MembershipError::NoControl => (
                Code::FailedPrecondition,
                "NEEDS_CONTROL",
                "recover from a node with the control role",
            ),
            MembershipError::Backup(_) => (
                Code::FailedPrecondition,
                "BAD_BACKUP",
                "nothing was changed; use another backup file",
            ),
            MembershipError::Bucket(error) => return error.clone().into(),
            MembershipError::Blobs(_) => (
                Code::FailedPrecondition,
                "NO_SPACE",
                "free some space or use a larger disk, and run the command again",
            ),
            MembershipError::OtherBackup { .. } => (
                Code::FailedPrecondition,
                "ALREADY_MEMBER",
                "to continue with it, name its backup with --backup; to start again: fleet node leave --force",
            ),
            MembershipError::Interrupted => (Code::Cancelled, "INTERRUPTED", ""),
            MembershipError::Identity(_) => (Code::FailedPrecondition, "IDENTITY", ""),
            MembershipError::Name(_) | MembershipError::Roles(_) => {
                (Code::InvalidArgument, "INVALID", "")
            }
            MembershipError::Token(_) => (
                Code::InvalidArgument,
                "INVALID_TOKEN",
                "copy the whole token, or create a new one: fleet node token create",
            ),
            MembershipError::NoAddress => (
                Code::InvalidArgument,
                "NO_ADDRESS",
                "fleet node join HOST:PORT --token TOKEN",
            ),
            MembershipError::Unreachable(_) => (
                Code::Unavailable,
                "UNREACHABLE",
                "use the address and port of a control node of the cluster that issued the token; it must not listen only on loopback",
            ),
            MembershipError::Refused(status) => {
                let details = status.details().to_vec().into();
                return Status::with_details(status.code(), error.to_string(), details);
            }
            MembershipError::NewLog(_)
            | MembershipError::Supervisor(_)
            | MembershipError::Location(_)
            | MembershipError::FirstStart(_)
            | MembershipError::Trust(_)
            | MembershipError::Keys(_)
            | MembershipError::NoCertificate
            | MembershipError::Peers(_)
            | MembershipError::Read(_)
            | MembershipError::Remove { .. } => {
                (Code::Internal, "INTERNAL", "see the log of the agent")
            }
        };
        let detail = v1::ErrorDetail {
            reason: reason.to_owned(),
            hint: hint.to_owned(),
            ..v1::ErrorDetail::default()
        };
        let message = format!("{:#}", anyhow::Error::from(error));
        Status::with_details(code, message, detail.encode_to_vec().into())
    }
}
