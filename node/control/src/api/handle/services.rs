//! The parts of a node that handlers use. None of them returns the state.

use std::{collections::BTreeSet, sync::Arc};

use bytes::Bytes;
use fleet_exec::client::{Requests, Responses};
use fleet_model::{
    State,
    build::git::BranchName,
    ids::{AppName, BuildId, Digest, EnvironmentKey, FrontendId, NodeId},
    plan::Observations,
    rules::report::Waiting,
    status::Problem,
};
use fleet_proto::v1::{self, environments_client::EnvironmentsClient};
use futures::stream::BoxStream;
use tokio::sync::watch;
use tonic::Status;

use super::Api;
use crate::{
    api::blocking,
    blobs::copies,
    context::{forward, observations::ObservationStore, status_reports::Monitor, tunnels::Workers},
    monitor,
    sessions::builds::log::Reader,
    sources::{remote, repo::Repo},
    store::history::{self, History},
    workers::{exec, tool, volumes},
};

impl Api {
    /// The history is not filtered, so read only the series of what the view has.
    pub(in crate::api) async fn with_history<T: Send + 'static>(
        &self,
        read: impl FnOnce(&History) -> Result<T, history::Error> + Send + 'static,
    ) -> Result<T, Status> {
        monitor::history::with_store(&self.0.context, read).await
    }

    /// Runs a dry run. It needs the whole state, because other apps take up capacity, so `run` must
    /// return nothing about them.
    pub(in crate::api) async fn with_whole_cluster<T: Send + 'static>(
        &self,
        run: impl FnOnce(State, &Observations) -> Result<T, Status> + Send + 'static,
    ) -> Result<T, Status> {
        // Each can keep a core of the leader busy.
        static TURN: tokio::sync::Mutex<()> = tokio::sync::Mutex::const_new(());
        let (turn, mut state) = (TURN.lock().await, self.0.context.local_state());
        state.now = state.now.max(self.now());
        let observed = Observations {
            full_disks: self.monitor().full_disks(&state),
            disks: self.monitor().disks(&state),
            ..Default::default()
        };
        let task = blocking("the dry run", move || {
            let _turn = turn;
            run(state, &observed)
        });
        task.await?
    }

    pub(in crate::api) async fn wake(&self, request: &exec::Request) -> Result<(), Status> {
        crate::workers::wake::for_session(&self.0.context, &request.call, &request.environment)
            .await
    }

    pub(in crate::api) async fn read_kept(
        &self,
        node: NodeId,
        request: v1::ReadKeptRequest,
    ) -> Result<BoxStream<'static, Result<Bytes, Status>>, Status> {
        Ok(Box::pin(
            volumes::read_files(&self.0.context, node, request).await?,
        ))
    }

    /// Runs a tool without input or output in a database server.
    pub(in crate::api) async fn run_tool(
        &self,
        process: FrontendId,
        argv: Vec<String>,
    ) -> Result<(), tool::Error> {
        Box::pin(tool::run(
            &self.0.context,
            process,
            argv,
            futures::stream::empty(),
            None,
        ))
        .await
    }

    pub(in crate::api) fn id(&self) -> NodeId {
        self.0.context.id()
    }

    pub(in crate::api) fn config(&self) -> &fleet_local::config::Node {
        &self.0.context.node
    }

    pub(in crate::api) fn ssh_port(&self) -> Option<&u16> {
        self.0.context.ssh_port.get()
    }

    pub(in crate::api) fn cluster_key(&self) -> fleet_trust::ClusterKey {
        self.0.context.cluster_key()
    }

    pub(in crate::api) fn is_leader(&self) -> bool {
        self.0.context.is_leader()
    }

    pub(in crate::api) fn leadership(&self) -> watch::Receiver<fleet_raft::Leadership> {
        self.0.context.consensus.leadership()
    }

    pub(in crate::api) fn blobs(&self) -> &fleet_blobs::Store {
        &self.0.context.blobs
    }

    pub(in crate::api) fn observations(&self) -> &ObservationStore {
        &self.0.context.observations
    }

    pub(in crate::api) fn monitor(&self) -> &Monitor {
        &self.0.context.monitor
    }

    pub(in crate::api) fn workers(&self) -> &Workers {
        &self.0.context.workers
    }

    pub(in crate::api) fn waiting(&self) -> &watch::Sender<Arc<Vec<Waiting>>> {
        &self.0.context.waiting
    }

    /// Asks the leader what an environment is waiting for.
    pub(in crate::api) async fn waiting_on_leader(
        &self,
        key: &EnvironmentKey,
    ) -> Option<Vec<v1::Waiting>> {
        let mut leader = EnvironmentsClient::new(forward::leader(&self.0.context).await.ok()??);
        let request = v1::DescribeEnvironmentRequest {
            app: key.app.to_string(),
            environment: key.name.to_string(),
            stale: true,
        };
        Some(
            leader
                .describe(request)
                .await
                .ok()?
                .into_inner()
                .description?
                .waiting,
        )
    }

    /// Returns the problems in the part of the state that the caller sees. Those of no environment
    /// can name any app, so most callers get none of them.
    pub(in crate::api) fn problems(&self, state: &State) -> Vec<Problem> {
        let (mut all, sees_cluster) = (
            monitor::problems::list(&self.0.context, state),
            self.sees_cluster(),
        );
        all.retain(|it| sees_cluster || it.environment.is_some());
        all
    }

    /// A part of [`Self::problems`] that takes less time.
    pub(in crate::api) fn node_problems(&self) -> Vec<Problem> {
        match self.sees_cluster() {
            true => monitor::of_nodes(&self.0.context),
            false => Vec::new(),
        }
    }

    pub(in crate::api) fn build_log(&self, build: BuildId, offset: u64) -> Reader {
        Reader::new(self.0.context.clone(), build, offset)
    }

    pub(in crate::api) async fn copy_blob(
        &self,
        state: &State,
        digest: &Digest,
    ) -> Result<(), copies::CopyError> {
        copies::fetch(&self.0.context, state, digest).await
    }

    pub(in crate::api) async fn download(
        &self,
        state: &State,
        app: &AppName,
        branch: Option<BranchName>,
    ) -> anyhow::Result<(Repo, BranchName)> {
        remote::download(&self.0.context, &self.0.call, state, app, branch).await
    }

    pub(in crate::api) fn available_layers<'a>(&self, state: &'a State) -> BTreeSet<&'a Digest> {
        copies::available_layers(&self.0.context, state)
    }

    pub(in crate::api) async fn admit_session(
        &self,
        request: &exec::Request,
        open: &mut v1::SessionOpen,
    ) -> Result<v1::ExecProcess, Status> {
        exec::admit(&self.0.context, request, open).await
    }

    pub(in crate::api) async fn connect_session(
        &self,
        process: &v1::ExecProcess,
        open: v1::SessionOpen,
        requests: Requests,
    ) -> Result<Responses, Status> {
        exec::connect_user(&self.0.context, process, open, requests).await
    }
}
