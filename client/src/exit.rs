//! Exit codes.

/// The result of a command. Scripts rely on the numbers (docs/reference/client.md).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Exit {
    Done,
    Failed,
    /// The command line or a value in it is invalid.
    Usage,
    /// A rule or the current state forbids the request.
    Refused,
    NotFound,
    /// No node could handle the request, and nothing was changed.
    Unreachable,
    /// No response arrived in time. The change may have been applied, or may still be applied.
    TimedOut,
    /// The exit code of a remote command.
    Command(u8),
}

impl Exit {
    /// Returns the exit code of the process.
    #[must_use]
    pub fn code(self) -> u8 {
        match self {
            Self::Done => 0,
            Self::Failed => 1,
            Self::Usage => 2,
            Self::Refused => 3,
            Self::NotFound => 4,
            Self::Unreachable => 5,
            Self::TimedOut => 6,
            Self::Command(code) => code,
        }
    }
}
