//! The TCP and UDP ports of balancers.

mod fixture;
mod tcp;
mod udp;
