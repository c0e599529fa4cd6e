//! Why a source cannot be packed.

use std::fmt::Display;
use std::path::Path;

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{what}")]
pub struct Error {
    pub kind: ErrorKind,
    pub what: String,
    pub hint: Option<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ErrorKind {
    /// The argument that names the source is invalid.
    Usage,
    NotFound,
    /// The cluster would refuse the content.
    Invalid,
    Failed,
}

impl Error {
    fn new(kind: ErrorKind, what: impl Into<String>) -> Self {
        let (what, hint) = (what.into(), None);
        Self { kind, what, hint }
    }

    pub(crate) fn usage(what: impl Into<String>) -> Self {
        Self::new(ErrorKind::Usage, what)
    }

    pub(crate) fn not_found(what: impl Into<String>) -> Self {
        Self::new(ErrorKind::NotFound, what)
    }

    pub(crate) fn invalid(what: impl Into<String>) -> Self {
        Self::new(ErrorKind::Invalid, what)
    }

    pub(crate) fn failed(what: impl Into<String>) -> Self {
        Self::new(ErrorKind::Failed, what)
    }

    pub(crate) fn unreadable(path: &Path, error: &impl Display) -> Self {
        Self::failed(format!("cannot read {}: {error}", path.display()))
    }

    pub(crate) fn hint(mut self, hint: impl Into<String>) -> Self {
        self.hint = Some(hint.into());
        self
    }
}
