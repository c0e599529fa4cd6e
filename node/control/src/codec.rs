//! The bytes of commands, answers and states: what lies in the log, travels to whoever proposed,
//! and fills snapshots.
//!
//! Invariants: encoding is total and canonical (equal values are equal bytes on every node), and
//! decoding is total too: whatever the bytes, it answers a value or a [`DecodeError`].

mod answer;
mod command;
mod error;
mod state;
#[cfg(test)]
mod tests;

use fleet_model::format::FormatLevel;

pub use answer::{decode_answer, encode_answer};
pub use command::{decode_command, encode_command, encode_request};
pub use error::DecodeError;
pub use state::{hash, read_state, write_state};

/// The level in the version field of a command or a state, if this build supports it.
fn format_level(what: &'static str, found: u32) -> Result<FormatLevel, DecodeError> {
    let level = FormatLevel(found);
    if level.is_supported() {
        return Ok(level);
    }
    let known = FormatLevel::LATEST.0;
    Err(DecodeError::Version { what, found, known })
}
