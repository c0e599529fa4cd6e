//! Accepts client connections, reads their requests and writes the responses.

mod connection_driver;
mod context;
pub(crate) mod dns;
mod http1;
mod http2;
pub(crate) mod listen;
pub(crate) mod tls;
mod validating_stream;
