//! Runs a command with a terminal or pipes, so that clients can attach to it and reconnect.
