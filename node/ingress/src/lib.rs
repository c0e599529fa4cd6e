//! The HTTP entry of a node: `fleetd ingress`.
//!
//! Host -> environment -> release and service -> frontend, by a table that control derives from
//! the replicated state and that this process swaps under running requests without touching them.
//!
//! Invariants:
//! - A request is routed by one table, the newest that this process has, and once a generation is
//!   acknowledged no request is routed by an older one (`routes` has the argument).
//! - A frontend that a report does not call busy, and that the acknowledged table does not name,
//!   gets nothing from here any more.
//! - Without control the last table goes on serving, also after a restart (`durable`).
//! - A request is sent twice only if the first time left no trace, or twice is as good as once
//!   (`retry`).
//! - Where a request ends is never a matter of opinion (`strict`).
//! - Who asks is whom the connection, and proxies that the operator trusts, say it is (`trusted`); who is
//!   not admitted by the table in use reaches no frontend (`admission`).
//!
//! The code that decides (`table`, `routes`, `pin`, `slot`, `balancer`, `ejection`, `retry`,
//! `headers`, `target`, `strict`, `websocket`, `pages`, `observe`, `admission`, `trusted`, `pace`, `counted`,
//! `gate`) does not know who moves the bytes: `http1`, which is ours, h2 behind `http2`, or hyper behind
//! `engine` and `multiplexed`. What both end up in is `caller`, `proxy`, `attempts`, `body` and `upstream`.
//!
//! Absent on purpose: any opinion of its own on which release is active or which frontends exist,
//! and configuration text of any kind.

use fleet_local::{config, descriptors, trust};

/// Of the whole process, whichever of a node's it is. A connection takes and gives back some ten kilobytes, in
/// pieces that are larger than glibc keeps at hand: that was a seventh of its instructions. It stands here
/// because this crate is compiled with optimisation. RocksDB stays with glibc.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

mod address;
mod admission;
mod alarm;
mod arrivals;
mod attempts;
mod balancer;
mod body;
mod buffering;
mod caller;
mod clock;
mod contact;
mod convert;
mod counted;
mod driven;
mod durable;
mod ejection;
mod engine;
mod forwarded;
mod frames;
mod gate;
mod gathered;
mod guarded;
mod handoff;
mod headers;
mod health;
mod host;
mod http1;
mod http2;
mod inherited;
mod interim;
mod lifecycle;
mod limits;
mod listener;
mod load;
mod multiplexed;
mod observe;
mod orders;
mod outgoing;
mod pace;
mod pages;
mod patient;
mod pin;
mod process;
mod proxied;
mod proxy;
mod quota;
mod retry;
mod routes;
mod session;
mod shards;
mod slot;
mod spec;
mod sticky;
mod stream;
mod strict;
mod table;
mod target;
mod term;
mod tls;
mod trusted;
mod tunnel;
mod uploads;
mod upstream;
mod webhook;
mod websocket;
mod wire;

pub use arrivals::PerAddress;
pub use handoff::Handoff;
pub use inherited::Listeners;
pub use limits::{BufferLimits, Times};
pub use orders::Order;
pub use process::{Options, Outcome, run, serve};

#[cfg(test)]
mod tests;
