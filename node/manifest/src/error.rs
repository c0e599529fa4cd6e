//! Manifest errors and their positions.

use std::fmt;

/// A position in the text. Lines and columns start at 1, and columns count characters. Both are 0
/// if the position is unknown.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Position {
    pub line: u64,
    pub column: u64,
    /// Which of several merged files it is in.
    pub file: usize,
}

impl fmt::Display for Position {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "line {}, column {}", self.line, self.column)
    }
}

/// One error or warning. The caller prefixes it with the file name.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{at}: {problem}")]
pub struct ManifestError {
    pub at: Position,
    pub problem: String,
}

impl ManifestError {
    pub(super) fn at(at: Position, problem: impl Into<String>) -> Self {
        Self {
            at,
            problem: problem.into(),
        }
    }
}

impl From<serde_saphyr::Location> for Position {
    fn from(location: serde_saphyr::Location) -> Self {
        Self {
            line: location.line(),
            column: location.column(),
            file: 0,
        }
    }
}
