//! Queries about the format level.

use crate::{State, cluster::format::FormatLevel};

/// A new cluster has its format level after this many entries.
const BOOTSTRAP_ENTRIES: u64 = 5;

impl State {
    /// Whether the cluster has been in use at a lower format level.
    #[must_use]
    pub fn was_upgraded(&self) -> bool {
        self.format_since > BOOTSTRAP_ENTRIES
    }

    /// The format level of the cluster. Every control node supports it, and it never decreases.
    #[must_use]
    pub fn format_level(&self) -> FormatLevel {
        self.format
    }

    /// Whether the cluster is at level 2 or higher, so it need not behave exactly like fleet 0.1.0.
    #[must_use]
    pub fn has_format_level_2(&self) -> bool {
        self.format >= FormatLevel::V2
    }
}
