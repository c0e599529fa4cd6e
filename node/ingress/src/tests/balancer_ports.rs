//! Balancers: public TCP and UDP ports that the ingress forwards to a service.

pub(super) mod fixture;
mod tcp;
mod udp;
