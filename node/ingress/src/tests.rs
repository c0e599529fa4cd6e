//! Tests of the whole ingress, with real sockets, mock upstreams and a mock control plane.

mod access_control;
mod affinity;
mod buffering;
mod control;
mod corpus;
mod frames;
mod handoff;
mod harness;
mod http2;
mod http2_floods;
mod lifecycle;
mod load_balancers;
mod malformed_requests;
mod mock_upstream;
mod observability;
mod programs;
mod raw_connection;
mod reports;
mod retries;
mod routing;
mod slow_clients;
mod streams;
mod table_swaps;
pub(crate) mod tls;
mod tunnels;
mod upstreams;
