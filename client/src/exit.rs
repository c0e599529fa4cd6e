//! Exit codes: what a script may rely on.

/// How a command ended. The numbers are part of the interface (docs/cli.md).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Exit {
    Done,
    Failed,
    /// The line cannot be understood; nothing was asked of any cluster.
    Usage,
    /// A rule or the present state refuses it.
    Refused,
    NotFound,
    /// No node could be reached; certainly nothing was done.
    Unreachable,
    /// No answer in time; it may have been done or may still happen.
    TimedOut,
    /// The exit code of a remote command.
    Command(u8),
}

impl Exit {
    /// The number the process exits with.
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
