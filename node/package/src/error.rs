//! Why an app's source, a directory or a Git commit, cannot be packed into an archive for upload.

use std::fmt::Display;
use std::path::Path;

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct Error {
    pub kind: ErrorKind,
    pub message: String,
    pub hint: Option<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ErrorKind {
    /// The argument that names the source is invalid.
    Usage,
    NotFound,
    /// The cluster would refuse the content.
    Invalid,
    /// Any other error, such as an unreadable file.
    Failed,
}

impl Error {
    fn new(kind: ErrorKind, message: impl Into<String>) -> Self {
        let (message, hint) = (message.into(), None);
        Self {
            kind,
            message,
            hint,
        }
    }

    pub(crate) fn usage(message: impl Into<String>) -> Self {
        Self::new(ErrorKind::Usage, message)
    }

    pub(crate) fn not_found(message: impl Into<String>) -> Self {
        Self::new(ErrorKind::NotFound, message)
    }

    pub(crate) fn invalid(message: impl Into<String>) -> Self {
        Self::new(ErrorKind::Invalid, message)
    }

    pub(crate) fn failed(message: impl Into<String>) -> Self {
        Self::new(ErrorKind::Failed, message)
    }

    pub(crate) fn unreadable(path: &Path, error: &impl Display) -> Self {
        Self::failed(format!("cannot read {}: {error}", path.display()))
    }

    pub(crate) fn hint(mut self, hint: impl Into<String>) -> Self {
        self.hint = Some(hint.into());
        self
    }
}

pub(crate) type Result<T, E = Error> = std::result::Result<T, E>;
