//! Parsing, validation and writing of HTTP, WebSocket and PROXY protocol messages.

pub(crate) mod date;
pub(crate) mod error_page;
pub(crate) mod forwarded_headers;
pub(crate) mod frame_budget;
pub(crate) mod headers;
pub(crate) mod host;
pub(crate) mod http1;
pub(crate) mod interim;
pub(crate) mod proxy_protocol;
pub(crate) mod target;
pub(crate) mod websocket;
pub(crate) mod x_forwarded_for;

/// The path of the ingress's own health check. It is answered before routing, for any host or none.
pub(crate) const HEALTH_PATH: &str = "/.well-known/fleet/ready";

/// Returns how many of `bytes` belong to a body or frame that has `remaining` bytes left, and
/// subtracts them from `remaining`.
#[inline]
fn consume(remaining: &mut u64, bytes: &[u8]) -> usize {
    let step = (*remaining).min(bytes.len() as u64);
    *remaining -= step;
    step as usize
}
