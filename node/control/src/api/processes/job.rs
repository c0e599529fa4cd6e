//! Converts between jobs and the messages of the API. The API calls a job a process.

use fleet_model::{
    State,
    command::JobCommand,
    ids::{EnvironmentKey, ServiceName},
    manifest::{Compute, Run},
    placement::Placer,
    process::job::{self, Job, JobOptions, JobSpec, Origin, Terminal},
    rules::report::Reason,
    time::Millis,
};
use fleet_proto::v1::{self, ProcessStatus};
use tonic::Status;

use crate::{
    api::{instant, non_empty},
    errors::{invalid_field, rejected},
};

/// A job's command is truncated to this many bytes, to keep a list of jobs below the size limit of
/// a message.
const MAX_SHOWN_COMMAND: usize = 1024;

pub(super) fn command(
    key: &EnvironmentKey,
    request: &v1::RunProcessRequest,
) -> Result<JobCommand, Status> {
    let request = request.clone();
    let service = ServiceName::parse(&request.service).map_err(|error| {
        invalid_field(
            "service",
            error.to_string(),
            "list the services: fleet services",
        )
    })?;
    let term = non_empty(request.terminal_type);
    let spec = Box::new(JobSpec {
        environment: key.clone(),
        service,
        command: Run::Argv(request.argv),
        origin: Origin::Command {
            detached: request.detach,
            terminal: request
                .terminal
                .map(|v1::TerminalSize { rows, columns }| Terminal { rows, columns }),
        },
        options: JobOptions {
            variables: term.into_iter().map(|term| ("TERM".into(), term)).collect(),
            requests: Compute {
                cpu_millicores: request.cpu_millicores,
                memory_bytes: request.memory_bytes,
                gpus: request.gpus,
            },
            limits: Compute {
                cpu_millicores: request.cpu_limit_millicores,
                memory_bytes: request.memory_limit_bytes,
                gpus: None,
            },
            node_selector: request.node_selector.map(|selector| selector.labels),
            timeout: request.timeout_ms.map(Millis),
            skip_entrypoint: request.skip_entrypoint,
            ..JobOptions::default()
        },
    });
    spec.check().map_err(rejected)?;
    let release = request.release;
    Ok(JobCommand::Run { spec, release })
}

/// Like [`process`], but adds the reason why the job has no node. That is too expensive for
/// lists.
pub(super) fn process_with_reason(state: &State, job: &Job) -> v1::Process {
    let mut process = process(state, job);
    let awaited = job.awaited_resources(state).next();
    if let Some(resource) = awaited.filter(|_| job.needs_node(state)) {
        let why = resource.reason(state).unwrap_or_default();
        process.reason = format!("resource {} {why}", resource.key.name);
    } else if job.needs_node(state)
        // Try a placement, only to get the reason why each node refuses the job.
        && let Err(refusals) = Placer::of(state, state.now).place_job(job)
    {
        let job = job.name();
        process.reason = Reason::NoNodeForJob { job, refusals }.to_string();
    }
    process
}

pub(in crate::api) fn process(state: &State, job: &Job) -> v1::Process {
    let (spec, end) = (&job.spec, job.end.as_ref());
    let node = job.node.and_then(|node| state.nodes.get(&node));
    let exit = end.and_then(|end| end.exit.as_ref());
    let exit_status = exit.and_then(|exit| exit.code.or(exit.signal.map(|signal| 128 | signal)));
    let reason = end.map(|end| &end.reason).or(job.stop_reason.as_ref());
    let mut command = spec.command.to_string();
    command.truncate(command.floor_char_boundary(MAX_SHOWN_COMMAND));
    let status = match job.status(state) {
        job::Status::Pending => ProcessStatus::Pending,
        job::Status::Starting => ProcessStatus::Starting,
        job::Status::Running => ProcessStatus::Running,
        job::Status::Stopping => ProcessStatus::Stopping,
        job::Status::Lost => ProcessStatus::Lost,
        job::Status::Complete => ProcessStatus::Complete,
        job::Status::Failed => ProcessStatus::Failed,
    };
    v1::Process {
        id: job.name(),
        app: spec.environment.app.to_string(),
        environment: spec.environment.name.to_string(),
        service: spec.service.to_string(),
        status: status.into(),
        release: job.release_name.clone(),
        release_id: job.release.to_string(),
        started: job.started.map(instant),
        command,
        node_id: job.node.map_or(0, |node| node.0),
        node: node.map(|node| node.name.clone()).unwrap_or_default(),
        reason: reason.cloned().unwrap_or_default(),
        cpu_millicores: spec.options.requests.cpu_millicores.unwrap_or(0),
        memory_bytes: spec.options.requests.memory_bytes.unwrap_or(0),
        job: Some(v1::JobDetails {
            user: job.user.to_string(),
            timer: job.timer().unwrap_or_default().to_owned(),
            created: Some(instant(job.created)),
            ended: end.map(|end| instant(end.at)),
            exit_status: exit_status.map(i32::unsigned_abs),
        }),
        ..v1::Process::default()
    }
}
