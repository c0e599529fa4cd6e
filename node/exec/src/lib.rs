//! Runs a command with a terminal or pipes, so that clients can attach to it and reconnect.

pub mod client;
pub mod frame;
pub mod session;
pub mod terminal;
pub mod tools;

/// Unacknowledged bytes that each side of a session may send.
pub const WINDOW: usize = 1 << 20;

/// Bytes of input or output in one message.
pub const MAX_CHUNK: usize = 64 << 10;
