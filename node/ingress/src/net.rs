//! Sockets and timers.

pub(crate) mod client_stream;
pub(crate) mod idle;
pub(crate) mod lazy_timer;
pub(crate) mod listener;
pub(crate) mod shared_conn;
pub(crate) mod write_timeout;
