//! Takes scheduled backups of the replicated state on the leader. `fleet_model` decides when one is
//! due and which files to delete.

use std::{
    fs::{self, File},
    io::{self, BufWriter},
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use fleet_blobs::Store;
use fleet_local::config::sync_directory;
use fleet_model::{
    Command, State, Time,
    cluster::backup::{self, Schedule},
    command::BackupResult,
};
use fleet_trust::hex;

use crate::{
    context::{Context, periodic},
    store::backup::{BackupContents, BackupError},
};

pub(crate) async fn run(context: Arc<Context>) {
    periodic::run_when_due(
        context,
        // A rehearsal that shares the directory would delete the files of the real cluster.
        |state, _| {
            state
                .backups
                .next_backup_at()
                .filter(|_| !state.is_paused())
        },
        take,
    )
    .await;
}

/// Takes a backup and commits the result. Returns the delay before the next check.
async fn take(context: &Context, state: State, now: Time) -> Duration {
    let Some(schedule) = state.backups.schedule.clone() else {
        return Duration::ZERO;
    };
    let contents = context.backup_of(state, now);
    let directory = directory(context, &schedule);
    let store = context.blobs.clone();
    let written =
        tokio::task::spawn_blocking(move || write(&contents, &store, &directory, schedule.keep));
    let result = match written.await {
        Ok(Ok(result)) => result,
        Ok(Err(error)) => BackupResult::Failed {
            reason: format!("{:#}", anyhow::Error::from(error)),
        },
        Err(error) => BackupResult::Failed {
            reason: error.to_string(),
        },
    };
    if let BackupResult::Failed { reason } = &result {
        tracing::warn!(reason, "a scheduled backup failed");
    }
    let node = context.id();
    let command = Command::RecordBackup {
        node,
        at: now,
        result,
    };
    periodic::commit(context, &command, "cannot record the result of a backup").await
}

fn directory(context: &Context, schedule: &Schedule) -> PathBuf {
    let default = || context.node.paths().backups();
    schedule
        .directory
        .as_ref()
        .map_or_else(default, PathBuf::from)
}

/// Writes one backup durably, then deletes the oldest ones beyond `keep`.
fn write(
    contents: &BackupContents,
    store: &Store,
    directory: &Path,
    keep: u32,
) -> Result<BackupResult, BackupError> {
    use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _};
    fs::DirBuilder::new()
        .recursive(true)
        .mode(0o700)
        .create(directory)?;
    let name = backup::file_name(contents.taken, contents.state.index);
    let path = directory.join(&name);
    let temporary = directory.join(format!("{name}.tmp"));
    let header = contents.header();
    // Mode 0600 from the start, because the file contains the variables of every environment.
    let file = File::options()
        .write(true)
        .create(true)
        .truncate(true)
        .mode(0o600)
        .open(&temporary)?;
    let written = write_file(contents, &header, store, file)
        .and_then(|bytes| Ok(fs::rename(&temporary, &path).map(|()| bytes)?));
    if written.is_err() {
        // Frees the space, because the disk may be full. Only the first error is reported.
        let _ = fs::remove_file(&temporary);
    }
    let bytes = written?;
    sync_directory(directory)?;
    rotate(directory, &name, keep)?;
    Ok(BackupResult::Taken {
        index: header.index,
        path: path.display().to_string(),
        bytes,
        hash: hex(&header.state_hash),
    })
}

fn write_file(
    contents: &BackupContents,
    header: &crate::store::backup::BackupHeader,
    store: &Store,
    file: File,
) -> Result<u64, BackupError> {
    let written = contents.write(header, store, BufWriter::new(file))?;
    let file = written
        .into_inner()
        .map_err(io::IntoInnerError::into_error)?;
    file.sync_all()?;
    Ok(file.metadata()?.len())
}

fn rotate(directory: &Path, newest: &str, keep: u32) -> io::Result<()> {
    let mut names = Vec::new();
    for entry in fs::read_dir(directory)? {
        names.push(entry?.file_name().to_string_lossy().into_owned());
    }
    for name in backup::surplus(&names, newest, keep) {
        fs::remove_file(directory.join(name))?;
    }
    sync_directory(directory)
}
