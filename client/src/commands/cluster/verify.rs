//! `cluster backup verify`. Only `fleetd` can decode the state, so it does the work, as a child
//! process (`internal/verify.proto`).

use std::io;
use std::process::Stdio;
use std::time::Duration;

use fleet_proto::internal::VerifyProgress;
use fleet_proto::v1::{BackupSource, BackupSummary};
use indicatif::HumanBytes;
use prost::Message as _;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::process::{Child, ChildStdout, Command};
use tonic::Status;

use super::bucket_access;
use crate::args::BackupSourceArgs;
use crate::exit::Exit;
use crate::failure::{Failure, Result};
use crate::session::Session;
use crate::view::OffsiteBackupView;

const MAX_MESSAGE_BYTES: u64 = 64 << 20;

pub(super) async fn run(session: &mut Session, url: &str, args: BackupSourceArgs) -> Result {
    let source = bucket_access::source(session, url, args)?;
    session
        .console
        .begin_task("Reading and checking the backup");
    let limit = session.globals.timeout.unwrap_or(Duration::MAX);
    let verified = tokio::time::timeout(limit, verify(session, &source)).await;
    let summary =
        verified.map_err(|_| Failure::timed_out("the verification did not end in time"))?;
    let view = OffsiteBackupView::new(summary?, None);
    session
        .console
        .end_task(if view.has_faults() { "failed" } else { "OK" });
    let now_ms = session.invocation.now_ms;
    session.console.print(&view, |view| view.text(now_ms))?;
    let hint = match view.has_faults() {
        true => {
            "in the running cluster: delete the damaged objects below blobs/, and run fleet cluster backup now; \
                 for an archive, run fleet cluster backup drill, which takes a new base backup if it fails"
        }
        false => "in the running cluster: fleet cluster backup now",
    };
    let failure =
        |message| Err(Failure::new(Exit::Failed, "BACKUP_INCOMPLETE", message).hint(hint));
    view.shortfall().map_or(Ok(()), failure)
}

async fn verify(session: &Session, source: &BackupSource) -> Result<BackupSummary> {
    let mut child = spawn().map_err(|error| {
        Failure::failed(format!("cannot run fleetd, which decodes backups: {error}"))
            .hint("install it on this machine; it does not need to be started")
    })?;
    if let Some(mut input) = child.stdin.take() {
        // If it has exited, its error follows below.
        let _ = input.write_all(&source.encode_to_vec()).await;
    }
    while let Some(output) = &mut child.stdout
        && let Ok(progress) = read(output).await
    {
        if let Some(error) = progress.error {
            let status = Status::with_details(error.code.into(), error.message, error.details);
            return Err(Failure::from(&status));
        }
        if let Some(summary) = progress.backup {
            return Ok(summary);
        }
        let (done, all) = (progress.read_bytes, progress.total_bytes);
        let detail = format!("{} of {}", HumanBytes(done.min(all)), HumanBytes(all));
        session.console.task_progress(&[detail]);
    }
    let errors = child
        .wait_with_output()
        .await
        .map(|it| it.stderr)
        .unwrap_or_default();
    let errors = String::from_utf8_lossy(&errors);
    let last = errors.lines().next().unwrap_or("it was killed");
    Err(
        Failure::failed(format!("fleetd ended without a result: {last}"))
            .hint("it must have the version of this program"),
    )
}

/// Prefers the `fleetd` beside this program to the one in PATH, because it has the same version.
fn spawn() -> io::Result<Child> {
    let beside = std::env::current_exe().map(|own| own.with_file_name("fleetd"));
    let program = beside.ok().filter(|program| program.is_file());
    Command::new(program.unwrap_or_else(|| "fleetd".into()))
        .arg(fleet_proto::VERIFY_BACKUP)
        .env("FLEETD_LOG", "error")
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .kill_on_drop(true)
        .spawn()
}

async fn read(output: &mut ChildStdout) -> io::Result<VerifyProgress> {
    let length = u64::from(output.read_u32().await?).min(MAX_MESSAGE_BYTES);
    let mut message = Vec::new();
    if (output.take(length).read_to_end(&mut message).await? as u64) < length {
        return Err(io::ErrorKind::UnexpectedEof.into());
    }
    VerifyProgress::decode(&message[..]).map_err(io::Error::other)
}
