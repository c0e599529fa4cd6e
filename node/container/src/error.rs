//! Why a container, or a command in it, did not start.

use std::io;

/// Each message is complete: it becomes the last line of the frontend's output.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("cannot {action}: {cause}")]
    Io { action: String, cause: io::Error },
    /// The image or the manifest is at fault.
    #[error("{0}")]
    Invalid(String),
    /// The node lacks a program or a kernel feature.
    #[error("{0}")]
    Unsupported(String),
    /// The program of the command does not exist.
    #[error("{0}")]
    NotFound(String),
    #[error("{0}")]
    NotExecutable(String),
    /// The OCI runtime failed.
    #[error("{0}")]
    Runtime(String),
}

impl Error {
    /// Returns the exit code that `docker run` uses for this kind of error.
    #[must_use]
    pub fn exit_code(&self) -> u8 {
        match self {
            Self::NotFound(_) => 127,
            Self::NotExecutable(_) => 126,
            _ => 125,
        }
    }
}

pub(crate) trait Context<T> {
    /// `action` completes the phrase "cannot ...".
    fn context(self, action: impl Into<String>) -> Result<T, Error>;
}

impl<T, E: Into<io::Error>> Context<T> for Result<T, E> {
    fn context(self, action: impl Into<String>) -> Result<T, Error> {
        self.map_err(|cause| Error::Io {
            action: action.into(),
            cause: cause.into(),
        })
    }
}
