//! HTTP/1.1, spoken to frontends always and to clients while their requests are usual.
//!
//! The engine speaks it too, but it runs every connection as a task of its own and passes requests,
//! heads and each piece of a body between tasks. Here one task does all of a request: the connection to
//! a frontend belongs to the request that uses it, and moves only when that is polled (docs/adr/0012).
//!
//! `head`, `chunks` and `usual` are pure: bytes in, messages out. `sending` is a message on its way,
//! `link` a connection to a frontend, `direct` one of a client.

mod chunks;
pub(super) mod date;
mod direct;
mod head;
mod link;
mod sending;
mod usual;

pub(super) use direct::{Owed, serve, write_interim};
pub(super) use link::{Broken, Link};
