//! Upgrades of a node. The agent replaces itself with the installed `fleetd` binary (exec). The new
//! agent then replaces the supervisor, the control process and the ingress.

mod command;
mod format;
mod installed;
mod service;
mod supervisor;

pub use self::{command::upgrade, format::check_upgrade};
pub(super) use self::{
    format::check_running_node, installed::Upgrades, service::service,
    supervisor::replace_supervisor,
};
