//! `cluster backup`. The cluster streams a head (metadata), the chunks of the file and a tail (size
//! and checksum). The file gets its final name only when it is complete and synced.

use std::io::Seek as _;
use std::path::Path;

use age::x25519::Identity;
use fleet_proto::v1::backup_response::Part;
use fleet_proto::v1::cluster_client::ClusterClient;
use fleet_proto::v1::{
    BackupHead, BackupRequest, BackupResponse, BackupSchedule, BackupTail, ListBackupsRequest,
    SetBackupScheduleRequest,
};
use sha2::{Digest as _, Sha256};

use super::backup_file::{self, Writer};
use super::{drill, offsite, verify};
use crate::args::{BackupArgs, BackupInterval, BackupVerb};
use crate::connection::{Next, request_id};
use crate::failure::{Failure, Result};
use crate::output::PartialFile;
use crate::session::Session;
use crate::view::{BackupList, BackupView, CoverageView};

const USE_BUCKET: &str = "for complete backups: fleet cluster backup bucket s3://BUCKET/PREFIX";

pub(super) async fn run(session: &mut Session, options: BackupArgs) -> Result {
    let file = options.file.unwrap_or_default();
    match options.verb {
        Some(BackupVerb::Schedule { every, keep, dir }) => {
            schedule(session, every, keep, dir).await
        }
        Some(BackupVerb::List { bucket: false }) => list(session).await,
        Some(BackupVerb::List { bucket: true }) => offsite::list(session).await,
        Some(BackupVerb::Bucket(args)) => offsite::bucket(session, args).await,
        Some(BackupVerb::Now { no_snapshot }) => offsite::now(session, !no_snapshot).await,
        Some(BackupVerb::Verify { url, source }) => verify::run(session, &url, source).await,
        Some(BackupVerb::Drill {
            every: Some(every), ..
        }) => drill::schedule(session, every).await,
        Some(BackupVerb::Drill { last, .. }) => drill::run(session, last).await,
        None => {
            let key = options
                .encrypt
                .then(|| backup_file::key(session, options.recovery_key_file.as_deref()));
            create_backup(session, &file, options.with_artefacts, key.transpose()?).await
        }
    }
}

/// With `with_artefacts`, the backup includes the files of builds and of data snapshots.
async fn create_backup(
    session: &mut Session,
    file: &Path,
    with_artefacts: bool,
    key: Option<Identity>,
) -> Result {
    let connection = session.connection().await?;
    let path = session.invocation.directory.join(file);
    let mut download = Download::new(&path, key)?;
    let bar = session.console.progress_bar(None);
    let receive = |_: &mut _, message| {
        let next = download.receive(message)?;
        bar.set_position(download.bytes);
        Ok(next)
    };
    let request = BackupRequest { with_artefacts };
    let result = tokio::select! {
        result = connection.follow(ClusterClient::backup, request, receive) => result,
        // Handle SIGINT, whose default action would leave a temporary file with secrets behind.
        Ok(()) = tokio::signal::ctrl_c() => {
            Err(Failure::interrupted("interrupted; no backup was written"))
        }
    };
    bar.finish_and_clear();
    let (head, tail) = result?;
    download.file.publish()?;
    let view = BackupView::new(&path, &head, &tail);
    let now_ms = session.invocation.now_ms;
    session.console.print(&view, |view| view.text(now_ms))?;
    if let Some(gaps) = view.coverage.as_ref().and_then(CoverageView::gaps) {
        let remedy = match with_artefacts {
            true => "fleet snapshot create takes the snapshots that are missing",
            false => "--with-artefacts adds the builds and the snapshots of data",
        };
        let warning = format!("this backup cannot bring back {gaps}; {remedy}");
        session.console.warn(warning);
    }
    session.console.eprintln(&format!(
        "note: a file lacks trust/cluster-key, which decrypts certificates and passwords; {USE_BUCKET}"
    ));
    Ok(())
}

/// A backup that is being downloaded.
struct Download {
    file: PartialFile,
    key: Option<Identity>,
    /// `None` until the head has arrived.
    out: Option<Writer>,
    head: Option<BackupHead>,
    hash: Sha256,
    bytes: u64,
}

impl Download {
    fn new(path: &Path, key: Option<Identity>) -> Result<Self> {
        let file = PartialFile::create(path)?;
        Ok(Self {
            out: None,
            key,
            file,
            head: None,
            hash: Sha256::new(),
            bytes: 0,
        })
    }

    /// Truncates the file. After a broken stream, the retry sends a new backup from the start.
    fn begin(&mut self) -> Result {
        let mut file = self.file.writer()?;
        if self.out.take().is_some() {
            let truncated = file.set_len(0).and_then(|()| file.rewind());
            truncated.map_err(|error| self.file.error(&error))?;
        }
        self.out =
            Some(Writer::new(file, self.key.as_ref()).map_err(|error| self.file.error(&error))?);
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
                let written = self.out.as_mut().map_or(Ok(()), |out| out.write(&chunk));
                written.map_err(|error| self.file.error(&error))?;
                self.hash.update(&chunk);
                self.bytes += chunk.len() as u64;
                Ok(Next::More)
            }
            Some(Part::Tail(tail)) => self.end(tail),
            None => Ok(Next::More),
        }
    }

    fn end(&mut self, tail: BackupTail) -> Result<Next<(BackupHead, BackupTail)>> {
        let hash = format!("{:x}", self.hash.finalize_reset());
        let head = self.head.take();
        let (Some(head), true) = (head, tail.bytes == self.bytes && tail.sha256 == hash) else {
            return Err(Failure::failed(
                "the received backup does not match its checksum",
            ));
        };
        self.out
            .take()
            .map_or(Ok(()), Writer::finish)
            .map_err(|error| self.file.error(&error))?;
        Ok(Next::Stop((head, tail)))
    }
}

async fn schedule(
    session: &mut Session,
    every: Option<BackupInterval>,
    keep: u32,
    dir: Option<String>,
) -> Result {
    let schedule = match every {
        None => return list(session).await,
        Some(BackupInterval::Off) => None,
        Some(BackupInterval::Every(every)) => Some(BackupSchedule {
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
    session.console.print(&view, BackupList::text)?;
    if response.has_bucket {
        return Ok(());
    }
    let gaps = view.coverage.as_ref().and_then(CoverageView::gaps);
    let gaps = gaps.map(|gaps| format!(", so they cannot bring back {gaps}"));
    session.console.warn(format!(
        "scheduled files contain no images and no snapshots of databases or volumes{}; {USE_BUCKET}",
        gaps.unwrap_or_default()
    ));
    Ok(())
}
