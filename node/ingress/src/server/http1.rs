//! HTTP/1.1 client connections.
//!
//! hyper runs each connection as a separate task, and passes requests, heads and body chunks
//! between tasks. To avoid that cost, `server_conn` handles the requests that `fast_path` accepts
//! in a single task, which also polls the upstream connection (docs/adr/0012). At the first request
//! that `fast_path` does not accept, the connection is handed over to `hyper_conn`.

mod fast_path;
pub(super) mod hyper_conn;
pub(super) mod server_conn;
