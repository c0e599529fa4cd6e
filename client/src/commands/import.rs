//! `apps import` and `builds import`.

use std::fs::File;
use std::io::{self, Read};
use std::path::PathBuf;

use fleet_proto::v1::import_request::Part;
use fleet_proto::v1::{
    ExportKind, ImportHeader, ImportRequest, ImportResponse, Receipt, WaitGoal, WaitTarget,
};
use futures::{StreamExt as _, stream};
use indicatif::HumanBytes;
use tokio::sync::{mpsc, watch};
use tokio::time::timeout;

use super::exec::pipe;
use super::{promotion, receipt};
use crate::args::{AppImport, BuildImport};
use crate::connection::request_id;
use crate::exit::Exit;
use crate::failure::{Failure, Result, target_flags};
use crate::progress;
use crate::session::Session;

const CHUNK_BYTES: u64 = 256 * 1024;

pub(super) async fn app(session: &mut Session, options: AppImport) -> Result {
    let input = open(session, options.file, no_export)?;
    // Not the app of the working directory, which is usually another one.
    let name = options.name.or_else(|| session.explicit_app());
    let response = send(session, ExportKind::App, name.unwrap_or_default(), input).await?;
    let mut receipt = response.receipt.unwrap_or_default();
    let flags = target_flags(&receipt.environment, &receipt.app);
    let promote = format!("fleet promote{flags}");
    receipt::print_notices(session, &receipt);
    let loaded = load_data(session, &receipt).await;
    loaded.map_err(|failure| match failure.exit {
        Exit::Failed => failure.hint("the same import replaces the failed environment"),
        _ => failure.hint(format!("when the environment is RUNNING: {promote}")),
    })?;
    let mut started = None;
    if response.hold.is_empty() && !options.no_promote {
        session.globals.app = Some(receipt.app.clone());
        session.globals.env = Some(receipt.environment.clone());
        let promoted = promotion::promote_new(session, &receipt.release_id, None, false).await;
        started = Some(promoted.map_err(|mut failure| {
            let hint = failure.hint.take().map(|it| it + "; ").unwrap_or_default();
            failure.hint(format!("{hint}the app is imported; to start it: {promote}"))
        })?);
    } else {
        let notice = match response.hold.as_str() {
            "" => format!("not started; to start it: {promote}"),
            why => format!("not started, because {why}; to start it: {promote}"),
        };
        if !session.console.is_json() {
            session.console.warn(&notice);
        }
        receipt.notices.push(notice);
    }
    let mut document = document(&receipt, &response.build_id);
    document["promotion"] = serde_json::json!(started);
    session.console.print_json(&document)
}

pub(super) async fn build(session: &mut Session, options: BuildImport) -> Result {
    session.console.id_only = options.id;
    let input = open(session, options.file, no_export)?;
    let app = session.app().await?;
    let response = send(session, ExportKind::Build, app, input).await?;
    let mut receipt = response.receipt.unwrap_or_default();
    session.console.release_id(&receipt.release_id)?;
    promotion::note_not_live(&mut receipt);
    receipt::print_notices(session, &receipt);
    let document = document(&receipt, &response.build_id);
    session.console.print_json(&document)
}

fn document(receipt: &Receipt, build_id: &str) -> serde_json::Value {
    serde_json::json!({
        "app": receipt.app,
        "environment": receipt.environment,
        "build_id": build_id,
        "release_id": receipt.release_id,
        "notices": receipt.notices,
    })
}

fn no_export() -> Failure {
    Failure::usage("no export to import").hint("add --file FILE, or pipe an export to this command")
}

/// Opens a file, or standard input. Fails with `missing` if that is a terminal.
pub(super) fn open(
    session: &mut Session,
    path: Option<PathBuf>,
    missing: fn() -> Failure,
) -> Result<Box<dyn Read + Send>> {
    match path.filter(|it| it.as_os_str() != "-") {
        Some(path) => {
            let path = session.invocation.directory.join(path);
            let file = File::open(&path).map_err(|error| Failure::unreadable(&path, &error))?;
            Ok(Box::new(file))
        }
        None if session.console.stdin_is_terminal => Err(missing()),
        None => Ok(Box::new(session.console.take_stdin())),
    }
}

/// Sends the export, and waits until enough nodes store the build.
async fn send(
    session: &mut Session,
    kind: ExportKind,
    app: String,
    input: impl Read + Send + 'static,
) -> Result<ImportResponse> {
    let connection = session.connection().await?;
    // A wrong context fails now, and not after the exporting command has taken its snapshot.
    connection.establish().await?;
    let (chunks, mut queue) = mpsc::channel(pipe::QUEUE_LENGTH);
    let (count, mut counted) = watch::channel(0);
    let mut reader = pipe::spawn(move || read(input, &chunks, &count));
    let unreadable = |error| Failure::failed(format!("cannot read the export: {error}"));
    // In a pipe, the exporting command has the terminal until its first bytes arrive.
    let limit = session.globals.timeout.unwrap_or(std::time::Duration::MAX);
    let stalled = || Failure::timed_out("the export made no progress within --timeout");
    if timeout(limit, counted.changed())
        .await
        .map_err(|_| stalled())?
        .is_err()
    {
        return Err(match reader.await {
            Ok(Err(error)) => unreadable(error),
            _ => Failure::failed("the export is empty"),
        });
    }
    session.console.begin_task(match kind {
        ExportKind::Build => "Importing build",
        _ => "Importing app",
    });
    let header = Part::Header(ImportHeader {
        request_id: request_id(),
        kind: kind.into(),
        app,
        environment: session.environment(),
    });
    let chunks = stream::poll_fn(move |task| queue.poll_recv(task));
    let parts = stream::iter([header]).chain(chunks);
    let parts = parts.map(|part| ImportRequest { part: Some(part) });
    let show_progress = async {
        while timeout(limit, counted.changed())
            .await
            .map_err(|_| stalled())?
            .is_ok()
        {
            let bytes = HumanBytes(*counted.borrow());
            session.console.task_details(&[bytes.to_string()]);
        }
        std::future::pending().await
    };
    let response = tokio::select! {
        response = connection.import(parts.boxed()) => response,
        stalled = show_progress => stalled,
    };
    // The cluster takes an error of the input for a truncated export.
    if let Ok(Err(error)) = reader.try_recv() {
        return Err(unreadable(error));
    }
    let response = response?;
    if let Some(target) = response.receipt.as_ref().and_then(|it| it.wait.clone()) {
        progress::log(session, target, false).await?;
    }
    session.console.end_task("OK");
    Ok(response)
}

/// Sends `input` until it ends or the receiver is dropped, and counts the bytes.
fn read(
    mut input: impl Read,
    chunks: &mpsc::Sender<Part>,
    count: &watch::Sender<u64>,
) -> io::Result<()> {
    loop {
        let mut chunk = Vec::with_capacity(CHUNK_BYTES as usize);
        let length = (&mut input).take(CHUNK_BYTES).read_to_end(&mut chunk)?;
        if length == 0 || chunks.blocking_send(Part::Chunk(chunk.into())).is_err() {
            return Ok(());
        }
        count.send_modify(|bytes| *bytes += length as u64);
    }
}

async fn load_data(session: &mut Session, receipt: &Receipt) -> Result {
    let target = WaitTarget {
        goal: WaitGoal::EnvironmentRunning.into(),
        app: receipt.app.clone(),
        environment: receipt.environment.clone(),
        since_index: receipt.log_index,
        ..WaitTarget::default()
    };
    let task = format!("Creating {}/{}", receipt.app, receipt.environment);
    session.console.begin_task(&task);
    progress::log(session, target, false).await?;
    session.console.end_task("OK");
    Ok(())
}
