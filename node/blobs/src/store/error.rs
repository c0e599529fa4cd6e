//! The errors of the blob store.

use std::{
    io,
    path::{Path, PathBuf},
};

use super::Digest;

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("the artefact store {} is open in another process", dir.display())]
    InUse { dir: PathBuf },
    /// The disk or the quota is full. Nothing was stored, and existing objects stay readable.
    #[error("disk is full: no space left for artefacts in {}", path.display())]
    NoSpace { path: PathBuf, source: io::Error },
    /// The object would use the disk space that is kept free for the Raft log.
    #[error(transparent)]
    ReservedSpace(fleet_images::space::Error),
    #[error("artefact is larger than {largest} bytes")]
    TooLarge { largest: u64 },
    #[error("artefact hashes to {found}, not to {expected}")]
    Mismatch { expected: Digest, found: Digest },
    /// The upload resumes at an offset beyond the stored bytes.
    #[error("only {received} bytes of the artefact were received")]
    ResumeOffsetTooLarge { received: u64 },
    /// Another writer has resumed the same upload, so this one may no longer write.
    #[error("another upload of the artefact took over")]
    TakenOver,
    #[error("storing the artefact was aborted after an earlier error")]
    Abandoned,
    #[error("cannot read the artefact to store")]
    Source { source: io::Error },
    #[error("failed to {action} {}", path.display())]
    Io {
        action: &'static str,
        path: PathBuf,
        source: io::Error,
    },
}

impl Error {
    #[must_use]
    pub fn is_disk_full(&self) -> bool {
        matches!(self, Self::NoSpace { .. } | Self::ReservedSpace(_))
    }

    /// For `map_err`: adds the action and the path, and recognises a full disk.
    pub(super) fn io(action: &'static str, path: &Path) -> impl FnOnce(io::Error) -> Self {
        let path = path.to_owned();
        move |source| match source.kind() {
            io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => {
                Self::NoSpace { path, source }
            }
            _ => Self::Io {
                action,
                path,
                source,
            },
        }
    }
}
