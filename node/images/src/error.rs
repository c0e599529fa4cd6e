//! The error of operations on layers and archives.

use std::io;

use fleet_storage::Digest;

/// Why a layer or an archive could not be read or written.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The input is malformed, unsafe or over a limit.
    #[error("{0}")]
    Invalid(String),
    #[error(
        "layer sha256:{expected} is corrupt: its content has the digest sha256:{actual}; \
         build, push or save the image again"
    )]
    DigestMismatch { expected: Digest, actual: Digest },
    #[error("disk is full: {0}; free some space or enlarge the file system")]
    DiskFull(String),
    #[error("cannot {action}: {error}")]
    Io { action: String, error: io::Error },
}

impl Error {
    #[must_use]
    pub fn is_disk_full(&self) -> bool {
        matches!(self, Self::DiskFull(_))
    }

    /// Whether the input is at fault, so that a retry with the same bytes fails too.
    #[must_use]
    pub fn is_invalid(&self) -> bool {
        matches!(self, Self::Invalid(_) | Self::DigestMismatch { .. })
    }

    /// Classifies an I/O error. An `Error` that was passed through `io::Error` is unwrapped.
    pub(crate) fn io(action: impl Into<String>, error: impl Into<io::Error>) -> Self {
        let action = action.into();
        let wrapped = error.into().downcast();
        wrapped.unwrap_or_else(|error| match error.kind() {
            io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => {
                Self::DiskFull(format!("cannot {action}: {error}"))
            }
            io::ErrorKind::InvalidData
            | io::ErrorKind::InvalidFilename
            | io::ErrorKind::TooManyLinks => Self::Invalid(format!("cannot {action}: {error}")),
            _ => Self::Io { action, error },
        })
    }
}

/// An I/O error that [`Error::io`] classifies as [`Error::Invalid`].
pub(crate) fn invalid(reason: impl Into<String>) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, reason.into())
}
