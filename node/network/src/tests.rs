//! Real gateways on loopback. The tests write the tables that the worker and control would provide.

#![allow(clippy::unwrap_used)]

mod access;
mod harness;
mod paths;
mod streams;
