//! Repeats a copy in rounds while the volumes are in use. After each round, the copies equal their
//! sources at one instant, as if the users had been killed then.
//!
//! A round has several parts. Each sends what has changed since the one before. For the last, the
//! users are frozen, and its changes go to a local file, so that they never wait for the network.
//! The destination stores all parts in a journal before it applies them, so a round that is
//! interrupted leaves the result of the one before.
//!
//! A part reads only the paths that inotify has reported and the files that the users have open.
//! Its cost therefore does not depend on the number of files.

mod catalogue;
mod destination;
mod open_files;
mod source;
#[cfg(test)]
mod tests;
mod tracked;
mod watcher;

use std::{io, time::Instant};

pub use self::{
    destination::{MirrorDestination, begin_from, close},
    source::MirrorSource,
};

/// The processes that use the sources.
pub trait Users {
    fn pids(&mut self) -> io::Result<Vec<u32>>;
    /// Pauses all of them, and lets no other start. Returns when the pause began, which may have had
    /// to wait for that of other processes.
    fn freeze(&mut self) -> io::Result<Instant>;
    /// Fails unless they were paused the whole time.
    fn thaw(&mut self) -> io::Result<()>;
}
