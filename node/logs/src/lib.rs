//! Stores, searches and forwards the output of apps on one node.
//!
//! The supervisor splits that output into lines ([`Splitter`]) and buffers them ([`Queue`]). The
//! log writer, a separate process, appends them to the [`Store`] ([`Writer`]). The agent reads the
//! files ([`Reader`]) without locks. See docs/architecture.md.

mod bucket;
mod drops;
pub mod forward;
mod migration;
mod queue;
mod reader;
mod record;
mod retention;
mod segment;
mod source;
mod splitter;
mod store;
mod writer;

#[cfg(test)]
mod tests;

pub use self::{
    bucket::TokenBucket,
    queue::Queue,
    reader::{Cursor, Filter, Group, Line, Page, Reader, pattern},
    record::{MAX_RECORD, Record, Stream, micros},
    retention::Retention,
    source::{LogName, Source},
    splitter::{MAX_LINE, Splitter},
    store::Store,
    writer::{Space, Writer},
};

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("invalid regular expression: {0}")]
    Pattern(String),
    #[error("the search for the last lines takes too long; limit it with --since")]
    Timeout,
    #[error("cannot access the log files: {0}")]
    Io(#[from] std::io::Error),
}
