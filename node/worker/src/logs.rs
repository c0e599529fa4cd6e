//! Serves the log store of this node to the control nodes, and applies retention.

mod labels;

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use bytes::Bytes;
use fleet_logs::{Cursor, Error, Filter, Line, LogName, Reader, Retention, Store, Stream, micros};
use fleet_proto::internal::{self as wire, node_logs_server::NodeLogs, stored_log_line};
use tokio::sync::Semaphore;
use tonic::{Request, Response, Status};

pub(crate) use self::labels::label;

/// Each read uses a thread and about 10 MiB.
const CONCURRENT_READS: usize = 8;
/// How long the search for the start of the last N lines may take.
const TAIL_TIMEOUT: Duration = Duration::from_secs(20);
/// The longest time that a request may wait for new lines.
const MAX_WAIT: Duration = Duration::from_secs(30);
/// A request that waits for new lines polls less often the longer the log is idle.
const MIN_POLL: Duration = Duration::from_millis(100);
const MAX_POLL: Duration = Duration::from_millis(500);
const PRUNE_INTERVAL: Duration = Duration::from_secs(300);

type Limits = BTreeMap<LogName, Retention>;

#[derive(Clone)]
pub(crate) struct Logs {
    store: Store,
    /// These semaphores limit the concurrent reads and changes of the store.
    reads: Arc<Semaphore>,
    writes: Arc<Semaphore>,
    /// What a leader has sent last, and its term.
    retention: Arc<tokio::sync::Mutex<Option<(u64, Limits)>>>,
}

impl Logs {
    pub(crate) fn new(logs_dir: &Path) -> Self {
        Self {
            store: Store::new(logs_dir),
            reads: Arc::new(Semaphore::new(CONCURRENT_READS)),
            writes: Arc::new(Semaphore::new(1)),
            retention: Arc::default(),
        }
    }

    /// Applies retention to all logs and never returns. It is needed because the log writer (the
    /// process that stores the output of frontends) prunes only the logs that it writes to.
    pub(crate) async fn prune_periodically(&self) {
        loop {
            // Sleep first, because the clock may not be set yet after a boot.
            tokio::time::sleep(PRUNE_INTERVAL).await;
            let store = self.store.clone();
            if let Err(status) = blocking(&self.writes, move || Ok(store.prune_all(now())?)).await {
                tracing::warn!(error = status.message(), "cannot delete old logs");
            }
        }
    }

    /// Returns the next page of lines. At the end of the log, waits up to `wait_ms` for new ones.
    pub(crate) async fn page(
        &self,
        request: wire::ReadLogRequest,
    ) -> Result<wire::LogPage, Status> {
        let began = Instant::now();
        let wait = Duration::from_millis(request.wait_ms.into()).min(MAX_WAIT);
        let (mut cursor, tail) = (request.cursor, request.tail);
        let mut reader = self.reader(request)?;
        loop {
            let read = move || Ok((read_page(&mut reader, cursor, tail)?, reader));
            let page;
            (page, reader) = blocking(&self.reads, read).await?;
            let waited = began.elapsed();
            if !page.lines.is_empty() || !page.at_end || waited >= wait {
                return Ok(page);
            }
            cursor = page.cursor;
            tokio::time::sleep((waited / 10).clamp(MIN_POLL, MAX_POLL).min(wait - waited)).await;
        }
    }

    fn reader(&self, request: wire::ReadLogRequest) -> Result<Reader, Status> {
        let environment = request.environment.unwrap_or_default();
        let (name, retention) = settings(&environment)?;
        let grep = (!request.grep.is_empty()).then(|| fleet_logs::pattern(&request.grep));
        let filter = Filter {
            created_ms: environment.created_unix_ms,
            deleted_until_us: environment.deleted_until_us,
            release_ids: request.release_ids,
            group: request.group,
            service: request.service,
            process: request.process,
            since_us: request
                .since_us
                .max(now().saturating_sub(retention.keep_us())),
            until_us: nonzero(request.until_us),
            grep: grep.transpose().map_err(status)?,
        };
        Ok(Reader::new(&self.store, &name, filter))
    }
}

#[tonic::async_trait]
impl NodeLogs for Logs {
    async fn read(
        &self,
        request: Request<wire::ReadLogRequest>,
    ) -> Result<Response<wire::LogPage>, Status> {
        self.page(request.into_inner()).await.map(Response::new)
    }

    async fn list_groups(
        &self,
        request: Request<wire::LogEnvironment>,
    ) -> Result<Response<wire::StoredLogGroups>, Status> {
        let mut reader = self.reader(wire::ReadLogRequest {
            environment: Some(request.into_inner()),
            ..Default::default()
        })?;
        let groups = blocking(&self.reads, move || reader.groups()).await?;
        let groups = groups.into_iter().map(|group| wire::StoredLogGroup {
            release_id: group.release_id,
            release_name: group.release_name,
            group: group.name,
            first_us: group.first_us,
            last_us: group.last_us,
        });
        Ok(Response::new(wire::StoredLogGroups {
            groups: groups.collect(),
        }))
    }

    async fn set_retention(
        &self,
        request: Request<wire::LogRetention>,
    ) -> Result<Response<wire::LogRetentionSet>, Status> {
        let (request, mut known) = (request.into_inner(), self.retention.lock().await);
        let mut all = match known.take() {
            _ if !request.is_change => Limits::new(),
            Some((term, all)) if term == request.term => all,
            _ => {
                return Err(Status::failed_precondition(
                    "the earlier limits are unknown",
                ));
            }
        };
        for environment in &request.removed {
            all.remove(&settings(environment)?.0);
        }
        for environment in &request.environments {
            all.extend([settings(environment)?]);
        }
        *known = Some((request.term, all.clone()));
        let store = self.store.clone();
        blocking(&self.writes, move || Ok(store.set_retention(&all, now())?)).await?;
        Ok(Response::new(wire::LogRetentionSet {
            accepts_changes: true,
        }))
    }
}

/// Runs `work` on a blocking thread. The permit is held until `work` ends, even if the caller is
/// cancelled.
async fn blocking<T: Send + 'static>(
    permits: &Arc<Semaphore>,
    work: impl FnOnce() -> Result<T, Error> + Send + 'static,
) -> Result<T, Status> {
    let permit = permits.clone().acquire_owned().await;
    let task = tokio::task::spawn_blocking(move || {
        let _permit = permit;
        work().map_err(status)
    });
    task.await
        .map_err(|error| Status::internal(error.to_string()))?
}

fn read_page(
    reader: &mut Reader,
    cursor: Option<wire::LogCursor>,
    tail: Option<u32>,
) -> Result<wire::LogPage, Error> {
    let cursor = match (cursor, tail) {
        (Some(cursor), _) => cursor_from_wire(cursor),
        (None, Some(lines)) => reader.tail(lines as usize, Instant::now() + TAIL_TIMEOUT)?,
        (None, None) => Cursor::default(),
    };
    let mut lines = Vec::new();
    let page = reader.page(cursor, |line| lines.push(line_to_wire(&line)))?;
    Ok(wire::LogPage {
        lines,
        cursor: Some(cursor_to_wire(page.cursor)),
        at_end: page.at_end,
        bytes_read: reader.bytes_read(),
    })
}

fn line_to_wire(line: &Line<'_>) -> wire::StoredLogLine {
    let stream = match line.stream {
        Stream::Out => stored_log_line::Stream::Stdout,
        Stream::Err => stored_log_line::Stream::Stderr,
        Stream::System => stored_log_line::Stream::System,
    };
    wire::StoredLogLine {
        time_us: line.time_us,
        stream: stream.into(),
        text: Bytes::copy_from_slice(line.text),
        cursor: Some(cursor_to_wire(line.cursor)),
        release_id: line.source.release_id.to_owned(),
        release_name: line.source.release_name.to_owned(),
        service: line.source.service.to_owned(),
        group: line.source.group.to_owned(),
        process: line.source.process,
        step: line.source.step.to_owned(),
    }
}

pub(super) fn cursor_from_wire(cursor: wire::LogCursor) -> Cursor {
    Cursor {
        segment: cursor.segment,
        offset: cursor.offset,
        line: cursor.line,
    }
}

pub(super) fn cursor_to_wire(cursor: Cursor) -> wire::LogCursor {
    wire::LogCursor {
        segment: cursor.segment,
        offset: cursor.offset,
        line: cursor.line,
    }
}

fn settings(environment: &wire::LogEnvironment) -> Result<(LogName, Retention), Status> {
    let name = LogName::new(&environment.app, &environment.name)
        .ok_or_else(|| Status::invalid_argument("invalid app or environment name"))?;
    let default = Retention::default();
    let retention = Retention {
        keep_seconds: nonzero(environment.keep_seconds).unwrap_or(default.keep_seconds),
        size_bytes: nonzero(environment.size_bytes).unwrap_or(default.size_bytes),
    };
    Ok((name, retention))
}

fn status(error: Error) -> Status {
    let code = match error {
        Error::Pattern(_) => tonic::Code::InvalidArgument,
        Error::Timeout => tonic::Code::ResourceExhausted,
        Error::Io(_) => tonic::Code::Internal,
    };
    Status::new(code, error.to_string())
}

fn nonzero(value: u64) -> Option<u64> {
    (value > 0).then_some(value)
}

fn now() -> u64 {
    micros(SystemTime::now())
}
