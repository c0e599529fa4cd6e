//! Opens the snapshots that belong to a log, and converts storage errors to [`OpenError`].

use std::io;

use super::snapshot::{SnapshotDir, SnapshotError};
use super::{OpenError, Options};

/// Opens the snapshots, and checks that the newest one covers the purged part of the log. `purged`
/// is the index of the last entry that was deleted from the start of the log.
pub(super) fn open_snapshots(
    options: &Options,
    purged: Option<u64>,
) -> Result<SnapshotDir, OpenError> {
    let snapshots = SnapshotDir::open(&options.snapshot_dir, &options.cluster_id, purged)
        .map_err(|error| snapshot_failed(options, purged, error))?;
    let Some(purged) = purged else {
        return Ok(snapshots);
    };
    let covered = snapshots
        .current()
        .and_then(|(meta, _)| meta.last_log_id)
        .map(|id| id.index);
    if covered.is_some_and(|covered| covered >= purged) {
        return Ok(snapshots);
    }
    let what = covered.map_or("there is none".to_owned(), |index| {
        format!("it ends at {index}")
    });
    Err(OpenError::NoSnapshot {
        dir: options.snapshot_dir.clone(),
        purged,
        what,
    })
}

pub(super) fn to_open_error(options: &Options, error: io::Error) -> OpenError {
    let dir = options.dir.clone();
    match error.kind() {
        io::ErrorKind::InvalidData => OpenError::Corrupt {
            dir,
            what: error.to_string(),
        },
        _ => OpenError::Io { dir, source: error },
    }
}

pub(super) fn snapshot_failed(
    options: &Options,
    purged: Option<u64>,
    error: SnapshotError,
) -> OpenError {
    let dir = options.snapshot_dir.clone();
    match (error, purged) {
        (SnapshotError::Io(source), _) => OpenError::Io { dir, source },
        (error, Some(purged)) => OpenError::NoSnapshot {
            dir,
            purged,
            what: error.to_string(),
        },
        (error, None) => OpenError::Corrupt {
            dir,
            what: error.to_string(),
        },
    }
}
