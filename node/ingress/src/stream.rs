//! Balancers: forwards TCP connections and UDP datagrams, like the stream module of nginx.
//!
//! A connection or UDP flow is routed like one long request. It keeps its upstream busy, and counts
//! as load and towards the limits of its environment.

mod datagram_socket;
mod forwarder;
pub(crate) mod listeners;
mod relay;
mod takeover;
mod tcp;
mod udp;
