//! Follows the stored logs and passes them to the external log collectors that the leader
//! configures.
//!
//! Only the progress is saved, because the settings contain secrets. After a restart, forwarding
//! continues at the saved cursor as soon as the leader has sent the settings again.

use std::{
    collections::BTreeMap,
    fs,
    path::{Path, PathBuf},
    sync::Arc,
    time::{Duration, SystemTime},
};

use fleet_logs::{
    Stream,
    forward::{Destination, Forwarder, Origin, Progress, Record},
};
use fleet_proto::internal::{
    LogEnvironment, LogForwarder, LogForwarderProgress, LogForwarders, LogForwardersSet,
    LogForwardingReport, ReadLogRequest, StoredLogLine,
    log_forwarding_server::{LogForwarding, LogForwardingServer},
    stored_log_line,
};
use prost::Message as _;
use tokio::{sync::Mutex, task::spawn_blocking, time::sleep};
use tokio_util::task::AbortOnDropHandle;
use tonic::{Request, Response, Status};

use super::logs::{Logs, cursor_from_wire, cursor_to_wire};
use fleet_local::config;

/// How often the progress is saved. After a crash, the lines since the last save are sent again.
const SAVE_INTERVAL: Duration = Duration::from_secs(2);
const RETRY_INTERVAL: Duration = Duration::from_secs(10);

pub(super) fn service(node: &config::Node, logs: Logs) -> LogForwardingServer<Service> {
    LogForwardingServer::new(Service(Arc::new(Mutex::new(Forwarders {
        node: node.identity.name.clone(),
        directory: node.paths().worker().join("log-forwarding"),
        logs,
        running: BTreeMap::new(),
    }))))
}

pub(super) struct Service(Arc<Mutex<Forwarders>>);

#[tonic::async_trait]
impl LogForwarding for Service {
    async fn configure(
        &self,
        request: Request<LogForwarders>,
    ) -> Result<Response<LogForwardersSet>, Status> {
        let mut forwarders = self.0.clone().lock_owned().await;
        spawn_blocking(move || forwarders.configure(request.into_inner().forwarders))
            .await
            .map_err(|error| Status::internal(error.to_string()))?;
        Ok(Response::new(LogForwardersSet {}))
    }

    async fn report(
        &self,
        request: Request<LogEnvironment>,
    ) -> Result<Response<LogForwardingReport>, Status> {
        let requested = request.into_inner();
        let is_requested = |e: &LogEnvironment| e.app == requested.app && e.name == requested.name;
        let all = self.0.lock().await;
        let forwarders = all
            .running
            .values()
            .filter(|r| r.settings.environment.as_ref().is_some_and(is_requested))
            .map(|r| (r.settings.protocol.clone(), to_wire(r.forwarder.progress())))
            .collect();
        Ok(Response::new(LogForwardingReport { forwarders }))
    }
}

struct Forwarders {
    node: String,
    directory: PathBuf,
    logs: Logs,
    /// The key is the path of the forwarder's progress file.
    running: BTreeMap<PathBuf, RunningForwarder>,
}

struct RunningForwarder {
    settings: LogForwarder,
    forwarder: Arc<Forwarder>,
    /// `None` if the destination in the settings is invalid.
    _task: Option<AbortOnDropHandle<()>>,
}

impl Forwarders {
    fn configure(&mut self, requested: Vec<LogForwarder>) {
        let mut previous = std::mem::take(&mut self.running);
        for settings in requested {
            let Some(LogEnvironment { app, name, .. }) = &settings.environment else {
                continue;
            };
            let (protocol, since) = (&settings.protocol, settings.since_unix_ms);
            let file = self
                .directory
                .join(format!("{app}_{name}_{protocol}_{since}"));
            let running = match previous.remove(&file) {
                Some(running) if running.settings == settings => running,
                changed => {
                    let progress = changed.map(|running| running.forwarder.progress());
                    let progress = progress.or_else(|| load(&file)).unwrap_or_default();
                    self.start(settings, file.clone(), progress)
                }
            };
            self.running.insert(file, running);
        }
        drop(previous);
        for entry in fs::read_dir(&self.directory)
            .into_iter()
            .flatten()
            .flatten()
        {
            // Ignore the extension, so that the temporary file of a save in progress is kept.
            if !self.running.contains_key(&entry.path().with_extension("")) {
                drop(fs::remove_file(entry.path()));
            }
        }
    }

    fn start(&self, settings: LogForwarder, file: PathBuf, progress: Progress) -> RunningForwarder {
        let LogForwarder {
            protocol,
            url,
            ca_pem,
            headers,
            ..
        } = &settings;
        let destination = Destination::new(protocol, url, ca_pem, headers);
        let error = destination.as_ref().err().map(ToString::to_string);
        let forwarder = Arc::new(Forwarder::new(Progress { error, ..progress }));
        let environment = settings.environment.clone().unwrap_or_default();
        let origin = Origin {
            node: self.node.clone(),
            app: environment.app.clone(),
            environment: environment.name.clone(),
        };
        let now = fleet_logs::micros(SystemTime::now());
        let request = ReadLogRequest {
            environment: Some(environment),
            cursor: progress.cursor.map(cursor_to_wire),
            since_us: match progress.cursor {
                Some(_) => 0,
                None => now.min(settings.since_unix_ms.saturating_mul(1_000)),
            },
            ..ReadLogRequest::default()
        };
        let task = destination.ok().map(|destination| {
            let (logs, forwarder) = (self.logs.clone(), forwarder.clone());
            AbortOnDropHandle::new(tokio::spawn(async move {
                tokio::select! {
                    () = follow(&logs, request, &forwarder) => {}
                    () = save(&file, &forwarder) => {}
                    _ = forwarder.run(destination, &origin) => {}
                }
            }))
        });
        RunningForwarder {
            settings,
            forwarder,
            _task: task,
        }
    }
}

async fn follow(logs: &Logs, mut request: ReadLogRequest, forwarder: &Forwarder) {
    loop {
        match logs.page(request.clone()).await {
            Ok(page) => {
                request.cursor = page.cursor;
                if page.at_end {
                    // Drop the time filter: all further lines are new, even if the clock is set
                    // back.
                    (request.since_us, request.wait_ms) = (0, 30_000);
                }
                forwarder
                    .push(page.lines.into_iter().map(record).collect())
                    .await;
            }
            Err(status) => {
                tracing::warn!(error = status.message(), "cannot read a log to forward it");
                sleep(RETRY_INTERVAL).await;
            }
        }
    }
}

async fn save(file: &Path, forwarder: &Forwarder) {
    let mut saved = forwarder.progress();
    loop {
        sleep(SAVE_INTERVAL).await;
        let progress = forwarder.progress();
        if progress == saved {
            continue;
        }
        let (file, bytes) = (file.to_owned(), to_wire(progress.clone()).encode_to_vec());
        let write = spawn_blocking(move || {
            file.parent().map_or(Ok(()), fs::create_dir_all)?;
            config::write_atomic(&file, &bytes, 0o600)
        });
        if let Ok(Err(error)) = write.await {
            tracing::warn!(%error, "cannot save the progress of log forwarding");
            sleep(RETRY_INTERVAL).await;
        } else {
            saved = progress;
        }
    }
}

fn load(file: &Path) -> Option<Progress> {
    let saved = LogForwarderProgress::decode(&fs::read(file).ok()?[..]).ok()?;
    Some(Progress {
        sent: saved.sent,
        dropped: saved.dropped,
        error: None,
        cursor: saved.cursor.map(cursor_from_wire),
    })
}

fn to_wire(progress: Progress) -> LogForwarderProgress {
    LogForwarderProgress {
        sent: progress.sent,
        dropped: progress.dropped,
        error: progress.error.unwrap_or_default(),
        cursor: progress.cursor.map(cursor_to_wire),
    }
}

fn record(line: StoredLogLine) -> Record {
    Record {
        time_us: line.time_us,
        stream: match line.stream() {
            stored_log_line::Stream::Stdout => Stream::Out,
            stored_log_line::Stream::Stderr => Stream::Err,
            stored_log_line::Stream::System => Stream::System,
        },
        frontend: format!("{}-{}", line.service, line.process),
        release: line.release_name,
        service: line.service,
        group: line.group,
        text: String::from_utf8_lossy(&line.text).into_owned(),
        cursor: cursor_from_wire(line.cursor.unwrap_or_default()),
    }
}
