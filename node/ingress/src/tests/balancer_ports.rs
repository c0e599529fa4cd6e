//! The TCP and UDP ports of balancers.

pub(super) mod fixture;
mod tcp;
mod udp;
