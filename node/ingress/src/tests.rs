//! The ingress as its neighbours see it: real sockets, a frontend and a control of our own.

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
