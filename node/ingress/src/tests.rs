//! The ingress as its neighbours see it: real sockets, a frontend and a control of our own.

mod abuse;
mod access;
mod balancers;
mod buffering;
mod bytes;
mod control;
mod corpus;
mod frontend;
mod handoff;
mod http2;
mod life;
mod observed;
mod owing;
mod programs;
mod raw;
mod reports;
mod retries;
mod routing;
mod sticky;
mod streams;
mod swaps;
pub(crate) mod tls;
mod tunnels;
mod upstreams;
mod world;
