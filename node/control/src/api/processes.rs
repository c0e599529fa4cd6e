//! `fleet.v1.Processes`: frontends and jobs.

pub(super) mod job;

use std::sync::Arc;

use fleet_images::ImageConfig;
use fleet_model::{
    Command, Detail, State,
    command::JobCommand,
    frontend::{Desired, Frontend, Phase},
    ids::{EnvironmentKey, FrontendId, LoadedKey, ServiceName},
    image::Image,
    manifest::Run,
    plan::{placement::capacity, standby},
};
use fleet_proto::v1::{self, ProcessStatus, processes_server::Processes};
use tonic::{Request, Response, Status};

use super::{actor, instant, message, page, request_id, resolve};
use crate::{
    Context,
    context::Done,
    refusal::{detail, refused, unread, with_detail},
};

pub(crate) struct Api(pub(super) Arc<Context>);

#[tonic::async_trait]
impl Processes for Api {
    async fn list(
        &self,
        request: Request<v1::ListProcessesRequest>,
    ) -> Result<Response<v1::ListProcessesResponse>, Status> {
        let asked = message(request);
        let state = self.0.read(asked.stale).await.map_err(unread)?;
        let app = resolve::app(&state, &asked.app)?;
        let environment = match asked.environment.as_str() {
            "" => None,
            name => Some(resolve::environment(&state, app.as_str(), name)?),
        };
        let release = match (&environment, asked.release.as_str()) {
            (_, "") => None,
            (Some(key), release) => Some(resolve::loaded(&state, key, release)?.release),
            (None, release) => {
                let key = resolve::environment_or_default(&state, app.as_str(), "")?;
                Some(resolve::loaded(&state, &key, release)?.release)
            }
        };
        let wanted = |loaded: &LoadedKey, service: &ServiceName| {
            let key = &loaded.environment;
            key.app == app
                && environment
                    .as_ref()
                    .is_none_or(|environment| key == environment)
                && release
                    .as_ref()
                    .is_none_or(|release| loaded.release == *release)
                && (asked.service.is_empty() || service.as_str() == asked.service)
        };
        let mut rows: Vec<(String, v1::Process)> = state
            .frontends
            .values()
            .filter(|frontend| wanted(&frontend.loaded, &frontend.service))
            .map(|frontend| (sort_key(frontend), process(&state, frontend)))
            .collect();
        for job in state.jobs.all() {
            if (asked.all || job.end.is_none()) && wanted(&job.release_key(), &job.spec.service) {
                // After the frontends of its environment.
                let key = format!("{}\u{2}{}", job.spec.environment.name, page::key(job.id.0));
                rows.push((key, job::process(&state, job)));
            }
        }
        rows.sort_by(|(a, _), (b, _)| a.cmp(b));
        let (processes, next_page_token) =
            page::cut(rows.into_iter(), asked.page_size, &asked.page_token);
        Ok(Response::new(v1::ListProcessesResponse {
            processes,
            next_page_token,
        }))
    }

    async fn get(
        &self,
        request: Request<v1::GetProcessRequest>,
    ) -> Result<Response<v1::GetProcessResponse>, Status> {
        let asked = message(request);
        let state = self.0.read(asked.stale).await.map_err(unread)?;
        let (id, _) = find(&state, &asked.app, &asked.environment, &asked.id)?;
        let process = match state.frontends.get(&id) {
            Some(frontend) => Some(process(&state, frontend)),
            None => state.jobs.get(id).map(|job| job::explained(&state, job)),
        };
        Ok(Response::new(v1::GetProcessResponse { process }))
    }

    async fn run(
        &self,
        request: Request<v1::RunProcessRequest>,
    ) -> Result<Response<v1::RunProcessResponse>, Status> {
        let asked = message(request);
        let state = self.0.read(false).await.map_err(unread)?;
        let key = resolve::environment_or_default(&state, &asked.app, &asked.environment)?;
        let command = job::command(&key, &asked)?;
        let done = self.commit(&asked.request_id, command).await?;
        let state = self.0.afterwards().await;
        let job = match &done.detail {
            Detail::Placed(ids) => ids.first().and_then(|id| state.jobs.get(*id)),
            _ => None,
        };
        // Not UNAVAILABLE, which would mean that nothing has changed.
        let job = job.ok_or_else(|| Status::deadline_exceeded("this node lacks the new job"))?;
        Ok(Response::new(v1::RunProcessResponse {
            receipt: Some(resolve::receipt(&done, &key)),
            process: Some(job::explained(&state, job)),
        }))
    }

    async fn stop(
        &self,
        request: Request<v1::StopProcessRequest>,
    ) -> Result<Response<v1::StopProcessResponse>, Status> {
        let asked = message(request);
        let state = self.0.read(false).await.map_err(unread)?;
        let (id, key) = find(&state, &asked.app, &asked.environment, &asked.id)?;
        let done = self.commit(&asked.request_id, JobCommand::Stop(id)).await?;
        let receipt = Some(resolve::receipt(&done, &key));
        Ok(Response::new(v1::StopProcessResponse { receipt }))
    }
}

impl Api {
    async fn commit(&self, request: &str, command: JobCommand) -> Result<Done, Status> {
        let (request, command) = (request_id(request)?, Command::Job(Box::new(command)));
        self.0
            .ask(&request, &actor(), &command)
            .await
            .map_err(refused)
    }
}

/// A frontend or job by name. An empty `environment` matches any.
fn find(
    state: &State,
    app: &str,
    environment: &str,
    name: &str,
) -> Result<(FrontendId, EnvironmentKey), Status> {
    let app = resolve::app(state, app)?;
    let lookup = || {
        let id = FrontendId(name.rsplit_once('-')?.1.parse().ok()?);
        let (found, key) = match state.frontends.get(&id) {
            Some(frontend) => (frontend.name(), &frontend.loaded.environment),
            None => state
                .jobs
                .get(id)
                .map(|job| (job.name(), &job.spec.environment))?,
        };
        let in_scope = key.app == app && ["", key.name.as_str()].contains(&environment);
        (found == name && in_scope).then(|| (id, key.clone()))
    };
    lookup().ok_or_else(|| {
        let scope = format!("{app}/{environment}");
        let message = format!(
            "there is no process {name:?} in {}",
            scope.trim_end_matches('/')
        );
        let hint = format!("list them: fleet ps --all -a {app}");
        with_detail(
            tonic::Code::NotFound,
            &message,
            &detail("UNKNOWN_PROCESS", &hint),
        )
    })
}

/// By environment, release, service and slot; an id at the end makes it unique.
fn sort_key(frontend: &Frontend) -> String {
    format!(
        "{}\u{1}{}\u{1}{}\u{1}{:05}\u{1}{}",
        frontend.loaded.environment.name,
        frontend.loaded.release,
        frontend.service,
        frontend.slot,
        page::key(frontend.id.0)
    )
}

fn process(state: &State, frontend: &Frontend) -> v1::Process {
    let loaded = state.loaded.get(&frontend.loaded);
    let service = loaded.and_then(|l| l.manifest.services.get(&frontend.service));
    let started = frontend.observed.pid.is_some() && frontend.observed.phase >= Phase::Starting;
    let requests = capacity::request(state, &frontend.loaded, &frontend.service);
    v1::Process {
        id: frontend.name(),
        app: frontend.loaded.environment.app.to_string(),
        environment: frontend.loaded.environment.name.to_string(),
        service: frontend.service.to_string(),
        status: status(state, frontend).into(),
        release: loaded.map(|loaded| loaded.name.clone()).unwrap_or_default(),
        release_id: frontend.loaded.release.to_string(),
        started: started.then(|| instant(frontend.placed)),
        command: service
            .and_then(|service| service.command.as_ref())
            .map(Run::to_string)
            .or_else(|| {
                image_command(
                    state
                        .builds
                        .get(&loaded?.build)?
                        .image_of(&frontend.service)?,
                )
            })
            .unwrap_or_default(),
        node_id: frontend.node.0,
        node: state
            .nodes
            .get(&frontend.node)
            .map(|n| n.name.clone())
            .unwrap_or_default(),
        slot: frontend.slot,
        incarnation: u32::try_from(frontend.incarnation).unwrap_or(u32::MAX),
        address: frontend.observed.address.clone().unwrap_or_default(),
        reason: frontend.observed.reason.clone(),
        cpu_millicores: requests.cpu_millicores.unwrap_or(0),
        memory_bytes: requests.memory_bytes.unwrap_or(0),
        job: None,
    }
}

fn status(state: &State, frontend: &Frontend) -> ProcessStatus {
    match (frontend.observed.phase, frontend.desired) {
        (Phase::Failed, _) => ProcessStatus::Failed,
        (Phase::Stopped, _) => ProcessStatus::Complete,
        (Phase::Lost, _) => ProcessStatus::Lost,
        (Phase::Stopping, _) | (_, Desired::Withdrawn { .. } | Desired::Stop) => {
            ProcessStatus::Stopping
        }
        (Phase::Assigned | Phase::Fetching, _) => ProcessStatus::Pending,
        (Phase::Starting, _) => ProcessStatus::Starting,
        (Phase::Healthy, _) if standby::is_bypassed(state, &frontend.loaded, &frontend.service) => {
            ProcessStatus::Standby
        }
        (Phase::Healthy, _) => ProcessStatus::Running,
        (Phase::Unhealthy, _) => ProcessStatus::Unhealthy,
    }
}

fn image_command(image: &Image) -> Option<String> {
    let config = ImageConfig::parse(image.config.as_bytes()).ok()?;
    Some([config.entrypoint, config.cmd].concat().join(" "))
}
