//! Forwards TCP connections and UDP datagrams, like the stream module of nginx. A balancer is a
//! public TCP or UDP port that the ingress forwards to a service.
//!
//! A connection or UDP flow is routed like one long request. It counts as in flight at its
//! upstream, in the traffic reports to the leader, and towards the limits of its environment.

mod datagram_socket;
mod forwarder;
pub(crate) mod listeners;
mod takeover;
mod tcp;
mod udp;
