//! Queries about the format level.

use crate::{State, cluster::format::FormatLevel};

impl State {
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
