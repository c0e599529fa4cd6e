//! Format levels: the versions of the stored format and of the rules for applying commands. A level
//! determines which commands and fields the log and the state may contain.
//!
//! A replica that skips a command or drops a field diverges. So a command is proposed only when the
//! cluster has reached its level, and the level is raised only when every control node supports it
//! (docs/formats.md).
//!
//! At a released level, commands must have the same results as in that release, apart from the
//! wording of messages, because a new version replays the log of an old one.

use std::fmt;

use fleet_wire::Wire;

/// A version of the replicated data. Each level includes the lower ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Wire)]
pub struct FormatLevel(pub u32);

impl FormatLevel {
    /// fleet 0.1.0.
    pub const V1: Self = Self(1);
    /// fleet 0.2.0.
    pub const V2: Self = Self(2);
    /// fleet 0.3.0.
    pub const V3: Self = Self(3);
    /// fleet 0.4.0.
    pub const V4: Self = Self(4);
    /// Not released.
    pub const V5: Self = Self(5);
    /// The highest level that this build supports.
    pub const LATEST: Self = Self::V5;

    /// The level that a node reported. Version 0.1.0 reports none, which arrives as 0.
    #[must_use]
    pub fn reported(level: u32) -> Self {
        Self(level).max(Self::V1)
    }

    #[must_use]
    pub fn is_supported(self) -> bool {
        (Self::V1..=Self::LATEST).contains(&self)
    }
}

impl Default for FormatLevel {
    fn default() -> Self {
        Self::V1
    }
}

impl fmt::Display for FormatLevel {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}
