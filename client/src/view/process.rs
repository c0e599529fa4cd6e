use fleet_proto::v1::{Instant, Process, ProcessStatus};
use serde::Serialize;

use super::word;
use crate::output::{Plain, ago, elapsed, rfc3339};

/// `ps`.
#[derive(Debug, Serialize)]
#[serde(transparent)]
pub(crate) struct ProcessList(Vec<ProcessView>);

#[derive(Debug, Serialize)]
pub(crate) struct ProcessView {
    id: String,
    app: String,
    environment: String,
    service: String,
    status: String,
    release: String,
    release_id: String,
    started: Option<String>,
    command: String,
    node_id: u64,
    node: String,
    slot: u32,
    incarnation: u32,
    address: String,
    reason: String,
    /// The requested CPU; 0 if there is no request.
    cpu_millicores: u32,
    memory_bytes: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    job: Option<JobView>,
    #[serde(skip)]
    started_at: Option<Instant>,
}

#[derive(Debug, Serialize)]
struct JobView {
    user: String,
    timer: String,
    created: Option<String>,
    ended: Option<String>,
    exit_status: Option<u32>,
    #[serde(skip)]
    duration: String,
}

impl From<&Process> for ProcessView {
    fn from(process: &Process) -> Self {
        Self {
            id: process.id.clone(),
            app: process.app.clone(),
            environment: process.environment.clone(),
            service: process.service.clone(),
            status: word(
                process.status,
                "PROCESS_STATUS_",
                ProcessStatus::as_str_name,
            )
            .to_lowercase(),
            release: process.release.clone(),
            release_id: process.release_id.clone(),
            started: rfc3339(process.started.as_ref()),
            command: process.command.clone(),
            node_id: process.node_id,
            node: process.node.clone(),
            slot: process.slot,
            incarnation: process.incarnation,
            address: process.address.clone(),
            reason: process.reason.clone(),
            cpu_millicores: process.cpu_millicores,
            memory_bytes: process.memory_bytes,
            job: process.job.as_ref().map(|job| JobView {
                user: job.user.clone(),
                timer: job.timer.clone(),
                created: rfc3339(job.created.as_ref()),
                ended: rfc3339(job.ended.as_ref()),
                exit_status: job.exit_status,
                duration: elapsed(process.started.as_ref(), job.ended.as_ref()),
            }),
            started_at: process.started,
        }
    }
}

impl ProcessView {
    fn release(&self, wide: bool) -> String {
        super::release_cell(&self.release_id, &self.release, wide, &self.release_id)
    }

    pub(crate) fn text(&self, now_ms: u64, wide: bool) -> String {
        let mut table = Plain::new(&[]);
        let mut row = |name: &str, value: &str| {
            if !value.is_empty() {
                table.row(vec![name.to_owned(), value.to_owned()]);
            }
        };
        row("Id", &self.id);
        row("App", &self.app);
        row("Environment", &self.environment);
        row("Command", &self.command);
        row("Node", &self.node);
        row("Address", &self.address);
        row("Release", &self.release(wide));
        row("Service", &self.service);
        row("Started", &ago(self.started_at.as_ref(), now_ms));
        row("Status", &self.status);
        row("Reason", &self.reason);
        if let Some(job) = &self.job {
            let status = job.exit_status.map(|status| status.to_string());
            row("Exit status", &status.unwrap_or_default());
            row("Duration", &job.duration);
            row("Timer", &job.timer);
            row("User", &job.user);
        }
        table.render()
    }
}

impl ProcessList {
    pub(crate) fn new(processes: &[Process]) -> Self {
        Self(processes.iter().map(ProcessView::from).collect())
    }

    /// Has the columns of Convox. JSON also has the environment and the node.
    pub(crate) fn text(&self, now_ms: u64, wide: bool) -> String {
        let header = ["ID", "SERVICE", "STATUS", "RELEASE", "STARTED", "COMMAND"];
        let mut table = Plain::new(&header);
        for process in &self.0 {
            table.row(vec![
                process.id.clone(),
                process.service.clone(),
                process.status.clone(),
                process.release(wide),
                ago(process.started_at.as_ref(), now_ms),
                process.command.clone(),
            ]);
        }
        table.render()
    }
}
