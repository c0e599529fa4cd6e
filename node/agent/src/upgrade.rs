//! Upgrades of a node. The agent executes the installed program in its own process, and the new
//! agent replaces the supervisor, control and the ingress.

mod command;
mod installed;
mod service;
mod supervisor;

pub use self::command::upgrade;
pub(super) use self::{installed::Upgrades, service::service, supervisor::replace_supervisor};
