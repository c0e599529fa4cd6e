//! `fleet.v1.Processes`: frontends, jobs and the processes of resources.

pub(super) mod job;

use fleet_images::ImageConfig;
use fleet_model::{
    Command, Detail, State,
    build::image::Image,
    command::JobCommand,
    ids::{FrontendId, LoadedKey, NodeId, ServiceName},
    manifest::{Run, Service},
    placement::capacity,
    process::frontend::{Desired, Frontend, Phase},
    rollout::standby,
    rules::session,
    status::notes,
    status::written,
};
use fleet_proto::v1::{self, ProcessStatus, processes_server::Processes};
use tonic::{Request, Status};

use super::{Api, Reply, instant, message, page, receipt, reply, resolve, resources};
use crate::errors::not_found;

#[tonic::async_trait]
impl Processes for Api {
    async fn list(
        &self,
        call: Request<v1::ListProcessesRequest>,
    ) -> Reply<v1::ListProcessesResponse> {
        let request = message(call);
        let state = self.read(request.stale).await?;
        let app = resolve::app(&state, &request.app)?;
        let environment = match request.environment.as_str() {
            "" => None,
            name => Some(resolve::environment(&state, app.as_str(), name)?),
        };
        let release = match (&environment, request.release.as_str()) {
            (_, "") => None,
            (Some(key), release) => Some(resolve::loaded(&state, key, release)?.release),
            (None, release) => {
                let key = resolve::environment_or_default(&state, app.as_str(), "")?;
                Some(resolve::loaded(&state, &key, release)?.release)
            }
        };
        let matches_filter = |loaded: &LoadedKey, service: &ServiceName| {
            let key = &loaded.environment;
            key.app == app
                && environment
                    .as_ref()
                    .is_none_or(|environment| key == environment)
                && release
                    .as_ref()
                    .is_none_or(|release| loaded.release == *release)
                && (request.service.is_empty() || service.as_str() == request.service)
        };
        let mut rows: Vec<(String, v1::Process)> = state
            .frontends
            .values()
            .filter(|frontend| matches_filter(&frontend.loaded, &frontend.service))
            .map(|frontend| {
                (
                    sort_key(frontend),
                    self.measured(frontend.id, process(&state, frontend)),
                )
            })
            .collect();
        for job in state.jobs.all() {
            if (request.all || job.end.is_none())
                && matches_filter(&job.release_key(), &job.spec.service)
            {
                // This key sorts a job after the frontends of its environment.
                let key = format!("{}\u{2}{}", job.spec.environment.name, page::key(job.id.0));
                rows.push((key, self.measured(job.id, job::process(&state, job))));
            }
        }
        for (resource, process) in state.resource_processes() {
            let key = &resource.key.environment;
            let selected = key.app == app
                && environment.as_ref().is_none_or(|filter| key == filter)
                && ["", resource.service_name().as_str()].contains(&request.service.as_str());
            // A temporary resource exists only to load a snapshot, and is hidden from users.
            if selected && release.is_none() && !resource.temporary {
                let key = format!(
                    "{}\u{3}{}\u{1}{}",
                    key.name,
                    resource.key.name,
                    page::key(process.id.0)
                );
                rows.push((
                    key,
                    self.measured(process.id, resources::process(&state, resource, process)),
                ));
            }
        }

        let (processes, next_page_token) =
            page::paginate(page::sorted(rows), request.page_size, &request.page_token);
        reply(v1::ListProcessesResponse {
            processes,
            next_page_token,
        })
    }

    async fn get(&self, call: Request<v1::GetProcessRequest>) -> Reply<v1::GetProcessResponse> {
        let request = message(call);
        let state = self.read(request.stale).await?;
        let process = Some(
            match find(&state, &request.app, &request.environment, &request.id)? {
                session::Process::Frontend(frontend) => {
                    self.measured(frontend.id, process(&state, frontend))
                }
                session::Process::Job(job) => {
                    self.measured(job.id, job::process_with_reason(&state, job))
                }
                session::Process::Resource(resource, process) => {
                    self.measured(process.id, resources::process(&state, resource, process))
                }
            },
        );
        reply(v1::GetProcessResponse { process })
    }

    async fn run(&self, call: Request<v1::RunProcessRequest>) -> Reply<v1::RunProcessResponse> {
        let request = message(call);
        let (_, key) = self.target_environment(&request).await?;
        let command = Command::Job(Box::new(job::command(&key, &request)?));
        let outcome = self.commit_request(&request.request_id, command).await?;
        let state = self.read_after_commit().await;
        let job = match &outcome.detail {
            Detail::Placed(ids) => ids.first().and_then(|id| state.jobs.get(*id)),
            _ => None,
        };
        // Not UNAVAILABLE, which would tell the client that the command had no effect.
        let job = job.ok_or_else(|| {
            Status::deadline_exceeded("the new job is not in the state of this node")
        })?;
        let mut receipt = receipt::of_environment(&outcome, &key);
        let pending = notes::pending_variables(&state, &job.release);
        receipt.notices.extend(pending);
        reply(v1::RunProcessResponse {
            receipt: Some(receipt),
            process: Some(job::process_with_reason(&state, job)),
        })
    }

    async fn stop(&self, call: Request<v1::StopProcessRequest>) -> Reply<v1::StopProcessResponse> {
        let request = message(call);
        let state = self.quorum_read().await?;
        let process = find(&state, &request.app, &request.environment, &request.id)?;
        self.set_scope(process.environment().into());
        let command = Command::Job(Box::new(JobCommand::Stop(process.id())));
        let outcome = self.commit_request(&request.request_id, command).await?;
        let mut receipt = receipt::of_environment(&outcome, process.environment());
        // A frontend is replaced, so users stop one to restart it.
        if let session::Process::Frontend(frontend) = process {
            let pending = notes::pending_variables(&state, &frontend.loaded.release);
            receipt.notices.extend(pending);
            receipt::warn(
                &mut receipt,
                written::of_running(&state, process.environment(), frontend.service.as_str()),
            );
        }
        let receipt = Some(receipt);
        reply(v1::StopProcessResponse { receipt })
    }
}

/// Finds a process by name. An empty `environment` matches any.
fn find<'a>(
    state: &'a State,
    app: &str,
    environment: &str,
    name: &str,
) -> Result<session::Process<'a>, Status> {
    let app = resolve::app(state, app)?;
    let found = session::Process::by_name(state, name).filter(|process| {
        let key = process.environment();
        key.app == app && ["", key.name.as_str()].contains(&environment)
    });
    found.ok_or_else(|| {
        let scope = format!("{app}/{environment}");
        let message = format!(
            "there is no process {name:?} in {}",
            scope.trim_end_matches('/')
        );
        let hint = format!("list them: fleet ps --all -a {app}");
        not_found("UNKNOWN_PROCESS", message, &hint)
    })
}

/// Sorts by environment, release, service and slot. The id makes the key unique.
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
        started: started
            .then(|| instant(frontend.observed.restarted_at.unwrap_or(frontend.placed_at))),
        command: service
            .and_then(|service| service.command.as_ref())
            .map(Run::to_string)
            .or_else(|| {
                let build = state.builds.get(&loaded?.build)?;
                image_command(build.image_of(&frontend.service)?, service?)
            })
            .unwrap_or_default(),
        node_id: frontend.node.0,
        node: resolve::node_name(state, frontend.node),
        slot: frontend.slot,
        // Distinguishes the successive frontends of one slot.
        incarnation: u32::try_from(frontend.incarnation).unwrap_or(u32::MAX),
        address: frontend.observed.address.clone().unwrap_or_default(),
        reason: frontend.observed.reason.to_string(),
        cpu_millicores: requests.cpu_millicores.unwrap_or(0),
        memory_bytes: requests.memory_bytes.unwrap_or(0),
        memory_bytes_used: None,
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
        // The frontend is healthy, but gets no requests, because a promotion is replacing its
        // release.
        (Phase::Healthy, _) if standby::is_bypassed(state, &frontend.loaded, &frontend.service) => {
            ProcessStatus::Standby
        }
        (Phase::Healthy, _) => ProcessStatus::Running,
        (Phase::Unhealthy, _) => ProcessStatus::Unhealthy,
    }
}

fn image_command(image: &Image, service: &Service) -> Option<String> {
    // Without variables, because their values may be secret.
    let program = fleet_model::manifest::Program {
        entrypoint: service.runtime.entrypoint.clone(),
        ..Default::default()
    };
    let config = crate::sessions::assignments::image_config(image, service, &program, &[].into());
    let config = ImageConfig::parse(config.as_bytes()).ok()?;
    Some([config.entrypoint, config.cmd].concat().join(" "))
}

impl Api {
    fn measured(&self, id: FrontendId, process: v1::Process) -> v1::Process {
        let memory = self.observations().memory();
        let report = memory.last(NodeId(process.node_id));
        v1::Process {
            memory_bytes_used: report.and_then(|it| it.processes.get(&id).copied()),
            ..process
        }
    }
}
