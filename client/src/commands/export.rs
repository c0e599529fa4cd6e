//! `apps export` and `builds export`.

use std::io::{self, Write};
use std::path::PathBuf;

use bytes::Bytes;
use fleet_proto::v1::exports_client::ExportsClient;
use fleet_proto::v1::snapshots_client::SnapshotsClient;
use fleet_proto::v1::{
    CreateSnapshotRequest, DestroySnapshotRequest, ExportAppRequest, ExportBuildRequest,
    ExportResponse, KeptType, PurgeKeptRequest, kept_client::KeptClient,
};
use futures::StreamExt as _;
use indicatif::HumanBytes;
use tokio::sync::mpsc;
use tonic::Streaming;

use super::exec::{pipe, signals};
use crate::args::{AppExport, BuildExport};
use crate::connection::request_id;
use crate::failure::{Failure, Result};
use crate::output::PartialFile;
use crate::progress;
use crate::session::Session;

const FILE_OR_PIPE: &str = "add --file FILE, or pipe it to an import";

pub(super) async fn app(session: &mut Session, app: String, options: AppExport) -> Result {
    let output = Output::open(session, options.file, Some(FILE_OR_PIPE))?;
    let is_file = output.file.is_some();
    let mut request = ExportAppRequest {
        app,
        environment: session.environment(),
        snapshot: options.snapshot.unwrap_or_default(),
    };
    let check = session.read(ExportsClient::check_app, request.clone());
    let check = check.await?;
    (request.app, request.environment) = (check.app, check.environment);
    session.console.warnings(&check.warnings);
    let takes_snapshot = check.has_data && request.snapshot.is_empty();
    let export = async {
        if takes_snapshot {
            take_snapshot(session, &mut request).await?;
        }
        let task = format!("Exporting {}/{}", request.app, request.environment);
        session.console.begin_task(&task);
        let connection = session.connection().await?;
        let stream = connection.export(ExportsClient::export_app, request.clone());
        output.write(session, stream.await?).await
    };
    let result = until_signal(export).await;
    if takes_snapshot && !request.snapshot.is_empty() {
        destroy_snapshot(session, &request).await;
    }
    let document = serde_json::json!({
        "app": request.app,
        "environment": request.environment,
        "bytes": result?,
        "warnings": check.warnings,
    });
    if is_file {
        let note = "the file has the variables and the data, and is not encrypted";
        session.console.notes(&[note.to_owned()]);
    }
    session.console.print_json(&document)
}

pub(super) async fn build(session: &mut Session, options: BuildExport) -> Result {
    let output = Output::open(session, options.file, Some(FILE_OR_PIPE))?;
    let request = ExportBuildRequest {
        app: session.app().await?,
        build: options.build.clone(),
    };
    let export = async {
        let connection = session.connection().await?;
        let stream = connection.export(ExportsClient::export_build, request);
        let stream = stream.await?;
        session.console.begin_task("Exporting build");
        output.write(session, stream).await
    };
    let bytes = until_signal(export).await?;
    let document = serde_json::json!({ "build": options.build, "bytes": bytes });
    session.console.print_json(&document)
}

/// The default action of a signal would leave a temporary file with secrets behind.
async fn until_signal<T>(work: impl Future<Output = Result<T>>) -> Result<T> {
    let mut signals = signals::catch(&signals::INTERRUPTS)?;
    tokio::select! {
        result = Box::pin(work) => result,
        Some(signal) = signals.next() => Err(signals::ended_by(signal)),
    }
}

/// Sets the name in `export` as soon as the snapshot exists, and waits for its verification.
async fn take_snapshot(session: &mut Session, export: &mut ExportAppRequest) -> Result {
    let request = CreateSnapshotRequest {
        request_id: request_id(),
        app: export.app.clone(),
        environment: export.environment.clone(),
        ..CreateSnapshotRequest::default()
    };
    let response = session.write(SnapshotsClient::create, request).await?;
    export.snapshot = response.snapshot.unwrap_or_default().name;
    let task = format!("Taking snapshot {}", export.snapshot);
    session.console.begin_task(&task);
    if let Some(target) = response.receipt.and_then(|it| it.wait) {
        progress::log(session, target, false).await?;
    }
    session.console.end_task("OK");
    Ok(())
}

/// Regular exports would otherwise reach the limit of manual snapshots.
async fn destroy_snapshot(session: &mut Session, export: &ExportAppRequest) {
    let (app, name) = (&export.app, &export.snapshot);
    let request = DestroySnapshotRequest {
        request_id: request_id(),
        app: app.clone(),
        name: name.clone(),
        ..DestroySnapshotRequest::default()
    };
    if let Err(failure) = session.write(SnapshotsClient::destroy, request).await {
        session.console.warn(format!(
            "snapshot {name} remains ({failure}); to remove it: fleet snapshot destroy {name} -a {app}"
        ));
    } else {
        // After a failure, it expires like other kept data.
        let _ = purge_snapshot(session, export).await;
    }
}

async fn purge_snapshot(session: &mut Session, export: &ExportAppRequest) -> Result {
    let kept = super::kept::list(session, &export.app, &export.environment, false).await?;
    let own = kept
        .iter()
        .rfind(|it| it.r#type() == KeptType::Snapshot && it.name == export.snapshot);
    if let Some(own) = own {
        session
            .write(
                KeptClient::purge,
                PurgeKeptRequest {
                    request_id: request_id(),
                    ids: vec![own.id],
                },
            )
            .await?;
    }
    Ok(())
}

/// A file, or standard output.
pub(super) struct Output {
    pub(super) file: Option<PartialFile>,
    pub(super) writer: Box<dyn Write + Send>,
}

impl Output {
    /// With a `binary_hint`, the export is refused on a terminal.
    pub(super) fn open(
        session: &mut Session,
        path: Option<PathBuf>,
        binary_hint: Option<&str>,
    ) -> Result<Self> {
        let path = path.filter(|it| it.as_os_str() != "-");
        let path = path.map(|it| session.invocation.directory.join(it));
        let file = path.as_deref().map(PartialFile::create).transpose()?;
        let writer: Box<dyn Write + Send> = match &file {
            Some(file) => Box::new(file.writer()?),
            None if session.console.is_json() => {
                let message = "with -o json, an export needs a file";
                return Err(Failure::usage(message).hint("add --file FILE"));
            }
            None if session.console.stdout_is_terminal
                && let Some(hint) = binary_hint =>
            {
                return Err(Failure::usage("the export is binary").hint(hint));
            }
            None => Box::new(session.console.take_stdout()),
        };
        Ok(Self { file, writer })
    }

    /// Writes the whole export, ends the current task, and returns the number of bytes.
    async fn write(
        self,
        session: &mut Session,
        mut from: Streaming<ExportResponse>,
    ) -> Result<u64> {
        let Self { file, mut writer } = self;
        // On this thread, a full pipe would delay the answers to the node's pings.
        let (chunks, mut queue) = mpsc::channel::<Bytes>(pipe::QUEUE_LENGTH);
        let written = pipe::spawn(move || {
            while let Some(chunk) = queue.blocking_recv() {
                writer.write_all(&chunk)?;
            }
            writer.flush()
        });
        let mut bytes = 0;
        loop {
            let message = from.message().await.map_err(|it| Failure::from(&it))?;
            let message = message.ok_or_else(|| Failure::failed("the export ended early"))?;
            bytes += message.chunk.len() as u64;
            session
                .console
                .task_details(&[HumanBytes(bytes).to_string()]);
            if chunks.send(message.chunk).await.is_err() || message.last {
                break;
            }
        }
        drop(chunks);
        let written = written.await.unwrap_or_else(|it| Err(io::Error::other(it)));
        written.map_err(|error| match &file {
            Some(file) => file.error(&error),
            None if error.kind() == io::ErrorKind::BrokenPipe => {
                Failure::failed("the reader of the export has ended early")
            }
            None => Failure::failed(format!("cannot write the export: {error}")),
        })?;
        file.map(PartialFile::publish).transpose()?;
        session.console.end_task("OK");
        Ok(bytes)
    }
}
