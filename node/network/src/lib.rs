//! The private network (docs/reference/network.md).
//!
//! A [`Dialer`] connects to a frontend on any node. To another node it uses a *tunnel*: a stream on
//! a mutual TLS connection to that node's [`gateway`]. Both work from [`files`], so they need
//! neither the agent nor a control node.
//!
//! | Layer | Modules |
//! |---|---|
//! | Between the processes of a node | `unix_socket`, `handoff`, `local`, `files` |
//! | Between nodes | `protocol`, `connection`, `pool`, `tunnel`, `flows` |
//! | For callers | `address`, `sockets`, `stream`, `datagrams`, `dialer`, `relay`, `udp` |

mod address;
mod connection;
mod datagrams;
mod dialer;
pub mod dns;
pub mod files;
mod flows;
pub mod gateway;
pub mod handoff;
pub mod local;
mod pool;
mod protocol;
mod reach;
pub mod relay;
pub mod sockets;
mod stream;
mod tunnel;
pub mod udp;
pub mod unix_socket;

use std::sync::{Mutex, MutexGuard, PoisonError};

pub use self::{
    address::Address, datagrams::Datagrams, dialer::Dialer, reach::Reach, stream::Stream,
};

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests;
