//! A network in which every node has its own address and links can be cut.
//!
//! Each node has a network namespace. All of them are connected to a router namespace, which also
//! connects them to the test. A [`Cut`] routes the packets from one node to another into a sink
//! device, so they are lost silently, as with a broken switch. This needs `iproute2`, `nsenter`
//! (util-linux) and the permission to create namespaces.
//!
//! A [`Fault`] is a set of cuts that proves its effect: each cut counts the dropped packets, and a
//! test connection must fail while the cut exists and succeed afterwards.

mod capture;
mod cut;
mod firewall;
mod isolation;
pub(crate) mod lan;
mod thread;

pub use self::capture::{Capture, Packet};
pub use self::cut::{Cut, Fault};
pub use self::firewall::Firewall;
pub use self::isolation::{rerun_isolated, run_test_isolated};
pub use self::lan::{Lan, LanHost};
