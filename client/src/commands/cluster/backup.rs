//! `cluster backup`. The file gets its final name only when it is complete and synced.

use std::fs::File;
use std::io::{self, BufWriter, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};

use fleet_proto::v1::backup_response::Part;
use fleet_proto::v1::cluster_client::ClusterClient;
use fleet_proto::v1::{
    BackupHead, BackupRequest, BackupResponse, BackupSchedule, BackupTail, ListBackupsRequest,
    SetBackupScheduleRequest,
};
use sha2::{Digest as _, Sha256};

use crate::args::{BackupArgs, BackupVerb, Every};
use crate::commands::upload::progress_bar;
use crate::connection::{Next, request_id};
use crate::exit::Exit;
use crate::failure::{Failure, Result};
use crate::session::Session;
use crate::view::{BackupList, BackupView};

pub(super) async fn run(session: &mut Session, options: BackupArgs) -> Result {
    let file = options.file.unwrap_or_default();
    match options.verb {
        Some(BackupVerb::Schedule { every, keep, dir }) => {
            schedule(session, every, keep, dir).await
        }
        Some(BackupVerb::List) => list(session).await,
        None => create_backup(session, &file, options.with_artefacts).await,
    }
}

async fn create_backup(session: &mut Session, file: &Path, with_artefacts: bool) -> Result {
    let connection = session.connection().await?;
    let path = session.invocation.directory.join(file);
    let mut download = Download::new(&path)?;
    let bar = (session.console.stderr_is_terminal && !session.console.is_json())
        .then(|| progress_bar(None));
    let receive = |_: &mut _, message| {
        let next = download.receive(message)?;
        if let Some(bar) = &bar {
            bar.set_position(download.bytes);
        }
        Ok(next)
    };
    let request = BackupRequest { with_artefacts };
    let result = tokio::select! {
        result = connection.follow(ClusterClient::backup, request, receive) => result,
        // Handle SIGINT, whose default action would leave a temporary file with secrets behind.
        Ok(()) = tokio::signal::ctrl_c() => Err(Failure::new(
            Exit::TimedOut,
            "INTERRUPTED",
            "interrupted; no backup was written",
        )),
    };
    if let Some(bar) = bar {
        bar.finish_and_clear();
    }
    let (head, tail) = result?;
    download.publish()?;
    let view = BackupView::new(&path, &head, &tail);
    session.console.print(&view, BackupView::text)
}

/// A backup that is being downloaded. Dropping it removes the temporary file.
struct Download {
    path: PathBuf,
    temporary: PathBuf,
    out: Option<BufWriter<File>>,
    head: Option<BackupHead>,
    hash: Sha256,
    bytes: u64,
}

impl Download {
    fn new(path: &Path) -> Result<Self> {
        let Some(name) = path.file_name() else {
            return Err(Failure::usage(format!(
                "{} is not a file name",
                path.display()
            )));
        };
        let mut name = name.to_os_string();
        name.push(".tmp");
        let temporary = path.with_file_name(name);
        let mut download = Self {
            path: path.to_owned(),
            temporary,
            out: None,
            head: None,
            hash: Sha256::new(),
            bytes: 0,
        };
        // Report an unwritable path before contacting the cluster.
        download.begin()?;
        Ok(download)
    }

    /// Truncates the file. After a broken stream, the next node sends its backup from the start.
    fn begin(&mut self) -> Result {
        // The backup contains the secrets of all environments, so it is created with mode 0600.
        let file = File::options()
            .write(true)
            .create(true)
            .truncate(true)
            .mode(0o600)
            .open(&self.temporary);
        let file = file.map_err(|error| self.write_error(&error))?;
        self.out = Some(BufWriter::new(file));
        self.hash = Sha256::new();
        self.bytes = 0;
        Ok(())
    }

    fn receive(&mut self, message: BackupResponse) -> Result<Next<(BackupHead, BackupTail)>> {
        match message.part {
            Some(Part::Head(head)) => {
                self.begin()?;
                self.head = Some(head);
                Ok(Next::More)
            }
            Some(Part::Chunk(chunk)) => {
                let written = match &mut self.out {
                    Some(out) => out.write_all(&chunk),
                    None => Ok(()),
                };
                written.map_err(|error| self.write_error(&error))?;
                self.hash.update(&chunk);
                self.bytes += chunk.len() as u64;
                Ok(Next::More)
            }
            Some(Part::Tail(tail)) => self.end(tail),
            None => Ok(Next::More),
        }
    }

    fn end(&mut self, tail: BackupTail) -> Result<Next<(BackupHead, BackupTail)>> {
        let hash = self.hash.finalize_reset();
        let hash: String = hash.iter().map(|byte| format!("{byte:02x}")).collect();
        let head = self.head.take();
        let (Some(head), true) = (head, tail.bytes == self.bytes && tail.sha256 == hash) else {
            return Err(Failure::failed(
                "the received backup does not match its checksum",
            ));
        };
        Ok(Next::Stop((head, tail)))
    }

    /// Syncs the file and renames it to its final name.
    fn publish(mut self) -> Result {
        let Some(out) = self.out.take() else {
            return Ok(());
        };
        let publish = || -> io::Result<()> {
            out.into_inner()
                .map_err(io::IntoInnerError::into_error)?
                .sync_all()?;
            std::fs::rename(&self.temporary, &self.path)?;
            match self.path.parent() {
                Some(parent) => File::open(parent)?.sync_all(),
                None => Ok(()),
            }
        };
        publish().map_err(|error| self.write_error(&error))
    }

    fn write_error(&self, error: &io::Error) -> Failure {
        Failure::failed(format!("cannot write {}: {error}", self.path.display()))
    }
}

impl Drop for Download {
    fn drop(&mut self) {
        // After `publish` the temporary file no longer exists.
        let _ = std::fs::remove_file(&self.temporary);
    }
}

async fn schedule(
    session: &mut Session,
    every: Option<Every>,
    keep: u32,
    dir: Option<String>,
) -> Result {
    let schedule = match every {
        None => return list(session).await,
        Some(Every::Off) => None,
        Some(Every::Time(every)) => Some(BackupSchedule {
            every_ms: u64::try_from(every.as_millis()).unwrap_or(u64::MAX),
            keep,
            directory: dir.unwrap_or_default(),
        }),
    };
    let request = SetBackupScheduleRequest {
        request_id: request_id(),
        schedule,
    };
    session
        .write(ClusterClient::set_backup_schedule, request)
        .await?;
    list(session).await
}

async fn list(session: &mut Session) -> Result {
    let request = ListBackupsRequest {
        stale: session.globals.stale,
    };
    let response = session.read(ClusterClient::list_backups, request).await?;
    let view = BackupList::from(&response);
    session.console.print(&view, BackupList::text)
}
