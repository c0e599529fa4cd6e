//! `fleet.v1.Exec`: relays sessions (commands, shells, file copies and port forwards) between
//! clients and workers.

use fleet_exec::{client::Responses, tools::Tool};
use fleet_model::{
    ids::FrontendId, rules::permission::Need, rules::session::Process,
    rules::session::environment_for, status::notes, team::Role,
};
use fleet_proto::v1::{self, exec_response::Kind, exec_server::Exec, session_request};
use tokio::{sync::mpsc, time::timeout};
use tokio_stream::{StreamExt as _, wrappers::ReceiverStream};
use tonic::{Request, Response, Status, Streaming};

use super::{Api, Reply, reply, request_id, resolve};
use crate::{
    errors::{invalid, rejected},
    workers::exec,
};

#[tonic::async_trait]
impl Exec for Api {
    type SessionStream = ReceiverStream<Result<v1::ExecResponse, Status>>;

    async fn session(
        &self,
        call: Request<Streaming<v1::ExecRequest>>,
    ) -> Reply<Self::SessionStream> {
        let mut requests = call.into_inner();
        let (mut target, mut open) =
            parse_first_message(requests.message().await?.unwrap_or_default())?;
        let process = match target.process.take() {
            // A client that reconnects names the process that it received in the first response.
            // That needs only the local state, so sessions continue without a quorum.
            Some(process) if !exec::starts_command(&open) => {
                if !self.is_cluster_admin() {
                    let state = self.local_state();
                    let found = Process::by_id(&state, FrontendId(process.id)).map_err(rejected)?;
                    self.require(Need::All(Role::Developer, found.environment().into()))?;
                }
                process
            }
            _ => {
                let request = self.exec_request(target, &open).await?;
                self.admit_session(&request, &mut open).await?
            }
        };
        let mut notices = Vec::new();
        if exec::starts_command(&open) && exec::tool(&open).is_none() {
            let state = self.local_state();
            let frontend = state.frontends.get(&FrontendId(process.id));
            let release = frontend.map(|frontend| &frontend.loaded.release);
            notices.extend(release.and_then(|id| notes::pending_variables(&state, id)));
        }
        let requests = requests.map_while(|request| request.ok()?.request);
        let responses = self
            .connect_session(&process, open, Box::pin(requests))
            .await?;
        let (sender, receiver) = mpsc::channel(4);
        let first = v1::ExecResponse {
            kind: Some(Kind::Process(process)),
            notices,
        };
        tokio::spawn(relay(first, responses, sender));
        reply(ReceiverStream::new(receiver))
    }

    async fn resolve(&self, call: Request<v1::ExecRequest>) -> Reply<v1::ExecProcess> {
        let (target, mut open) = parse_first_message(call.into_inner())?;
        let request = self.exec_request(target, &open).await?;
        self.wake(&request).await?;
        let state = self.local_state();
        let process = exec::locate(&state, exec::select(&state, &request, &mut open)?);
        process.map(Response::new).map_err(rejected)
    }
}

impl Api {
    async fn exec_request(
        &self,
        target: v1::ExecTarget,
        open: &v1::SessionOpen,
    ) -> Result<exec::Request, Status> {
        request_id(&target.request_id)?;
        let state = self.quorum_read().await?;
        // The client guesses `preferred_app` from its directory name. Use it if that app exists.
        let preferred = Some(&target.preferred_app).filter(|name| !name.is_empty());
        let preferred = preferred.and_then(|name| self.visible_app(name).ok());
        let app = preferred.map_or_else(|| self.visible_app(&target.app), Ok)?;
        if !state.apps.contains_key(&app) {
            self.require_environment(&app, &target.environment)?;
        }
        let mut environment =
            resolve::environment_or_default(&state, app.as_str(), &target.environment)?;
        if target.environment.is_empty() {
            // If the target, or the host of a port forward, names a process in another environment
            // of the app, use that environment.
            environment = environment_for(&state, environment, &target.name);
            if let Some(Tool::Connect { host, .. }) = exec::tool(open) {
                environment = environment_for(&state, environment, &host);
            }
        }
        self.require(Need::All(Role::Developer, (&environment).into()))?;
        Ok(exec::Request {
            call: self.call(),
            environment,
            target: target.name,
            // Only sessions that arrive over SSH name a protocol in their event.
            protocol: "",
            id: target.request_id,
        })
    }
}

fn parse_first_message(
    first: v1::ExecRequest,
) -> Result<(v1::ExecTarget, v1::SessionOpen), Status> {
    match (first.target, first.request.and_then(|request| request.kind)) {
        (Some(target), Some(session_request::Kind::Open(open))) => Ok((target, open)),
        _ => Err(invalid(
            "the first message needs target and request.open",
            "see fleet/v1/exec.proto",
        )),
    }
}

async fn relay(
    first: v1::ExecResponse,
    worker: Responses,
    client: mpsc::Sender<Result<v1::ExecResponse, Status>>,
) {
    let wrap = |response| v1::ExecResponse {
        kind: Some(Kind::Session(response)),
        notices: Vec::new(),
    };
    let session = worker.map(|response| response.map(wrap));
    let mut responses = tokio_stream::once(Ok(first)).chain(session);
    let mut forward = std::pin::pin!(async {
        while let Some(response) = responses.next().await {
            drop(client.send(response).await);
        }
    });
    tokio::select! {
        () = &mut forward => {}
        // Keep the call to the worker open for a while. A client exits right after sending `close`,
        // and cancelling the call now could discard that message.
        () = client.closed() => drop(timeout(exec::CLOSE_TIMEOUT, forward).await),
    }
}
