//! Tests of the whole ingress, with real sockets, mock upstreams and a mock control plane.

mod access_control;
mod affinity;
mod buffering;
mod container_connections;
mod control;
mod harness;
mod http2;
mod http2_floods;
mod http2_frames;
mod interoperability;
mod lifecycle;
mod load_balancers;
mod load_reports;
mod malformed_requests;
mod mock_upstream;
mod observability;
mod raw_connection;
mod request_smuggling;
mod retries;
mod routing;
mod slow_clients;
mod streams;
mod table_swaps;
pub(crate) mod tls;
mod tunnels;
mod upstreams;
