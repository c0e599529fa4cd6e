//! Container networking, tested in network namespaces that have no connection to the machine.
#![cfg(test)]

mod addresses;
mod firewall;
mod harness;
mod links;
mod names;
mod proxy;
mod short_paths;
