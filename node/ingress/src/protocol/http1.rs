//! The HTTP/1.1 message format, for both client and upstream connections.

pub(crate) mod chunked;
pub(crate) mod head;
pub(crate) mod message_writer;
pub(crate) mod request_framing;
