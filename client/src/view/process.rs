use fleet_proto::v1::Process;
use serde::Serialize;

use super::{List, enum_name};
use crate::output::{Block, Table, Time};

/// `ps`.
pub(crate) type ProcessList = List<ProcessView>;

#[derive(Debug, Serialize)]
pub(crate) struct ProcessView {
    id: String,
    app: String,
    environment: String,
    service: String,
    status: String,
    release: String,
    release_id: String,
    started: Time,
    command: String,
    node_id: u64,
    node: String,
    /// The number of this frontend among those of its service. A replacement gets the same slot.
    slot: u32,
    /// Counts the frontends that have filled the slot.
    incarnation: u32,
    address: String,
    /// Why it is not running; empty otherwise.
    reason: String,
    /// The requested CPU and, below, memory; 0 if there is no request.
    cpu_millicores: u32,
    memory_bytes: u64,
    memory_bytes_used: Option<u64>,
    /// Set for a job; `None` for a frontend.
    #[serde(skip_serializing_if = "Option::is_none")]
    job: Option<JobView>,
}

#[derive(Debug, Serialize)]
struct JobView {
    user: String,
    /// The name of the schedule that started the job; empty for a one-off command.
    timer: String,
    created: Time,
    ended: Time,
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
            status: enum_name(process.status().as_str_name(), "PROCESS_STATUS_").to_lowercase(),
            release: process.release.clone(),
            release_id: process.release_id.clone(),
            started: Time(process.started),
            command: process.command.clone(),
            node_id: process.node_id,
            node: process.node.clone(),
            slot: process.slot,
            incarnation: process.incarnation,
            address: process.address.clone(),
            reason: process.reason.clone(),
            cpu_millicores: process.cpu_millicores,
            memory_bytes: process.memory_bytes,
            memory_bytes_used: process.memory_bytes_used,
            job: process.job.as_ref().map(|job| JobView {
                user: job.user.clone(),
                timer: job.timer.clone(),
                created: Time(job.created),
                ended: Time(job.ended),
                exit_status: job.exit_status,
                duration: Time(process.started).duration_until(Time(job.ended)),
            }),
        }
    }
}

impl ProcessView {
    fn release(&self, wide: bool) -> String {
        super::release_cell(&self.release_id, &self.release, wide, &self.release_id)
    }

    fn memory(&self) -> String {
        super::or_empty(
            self.memory_bytes_used
                .map(|it| format!("{} MiB", it.div_ceil(1 << 20))),
        )
    }

    /// `ps info`.
    pub(crate) fn text(&self, now_ms: u64, wide: bool) -> String {
        let mut block = Block::default();
        block.optional_row("Id", &self.id);
        block.optional_row("App", &self.app);
        block.optional_row("Environment", &self.environment);
        block.optional_row("Command", &self.command);
        block.optional_row("Node", &self.node);
        block.optional_row("Address", &self.address);
        block.optional_row("Release", self.release(wide));
        block.optional_row("Service", &self.service);
        block.optional_row("Started", self.started.ago(now_ms));
        block.optional_row("Status", &self.status);
        block.optional_row("Reason", &self.reason);
        block.optional_row("Memory", self.memory());
        if let Some(job) = &self.job {
            block.optional_row("Exit status", super::or_empty(job.exit_status));
            block.optional_row("Duration", &job.duration);
            block.optional_row("Timer", &job.timer);
            block.optional_row("User", &job.user);
        }
        block.render_plain()
    }
}

impl ProcessList {
    /// Returns the table of `fleet ps`.
    pub(crate) fn text(&self, now_ms: u64, wide: bool) -> String {
        let mut neighbours = self.0.windows(2);
        let mixes_environments = neighbours.any(|pair| pair[0].environment != pair[1].environment);
        Table::plain(&self.0)
            .column("ID", |process| &process.id)
            .column("SERVICE", |process| &process.service)
            .column("STATUS", |process| &process.status)
            .column("RELEASE", |process| process.release(wide))
            .column("STARTED", |process| process.started.ago(now_ms))
            .column("COMMAND", |process| &process.command)
            .column("NODE", |process| &process.node)
            .only_if(wide)
            .column("ENV", |process| &process.environment)
            .only_if(wide && mixes_environments)
            .column("MEMORY", ProcessView::memory)
            .only_if(wide && self.0.iter().any(|it| it.memory_bytes_used.is_some()))
            .render()
    }
}
