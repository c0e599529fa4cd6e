//! Tests of balancers.

pub(super) mod fixture;
mod tcp;
mod udp;
