//! Apps.

pub mod autoscaling;
pub mod environment;
pub mod logs;
pub mod release;
pub mod rollout;
pub mod timer;

use fleet_wire::Wire;
use imbl::OrdMap;

use crate::{
    Time,
    data::sql_script::SqlScript,
    ids::{AppName, EnvironmentName},
};

/// An application. It is created with the environment `prod`.
#[derive(Clone, Debug, PartialEq, Eq, Wire)]
pub struct App {
    #[wire(1)]
    pub name: AppName,
    #[wire(2)]
    pub created: Time,
    /// The environment for commands that name none.
    #[wire(3)]
    pub default_environment: EnvironmentName,
    /// Prevents deletion (`apps lock`).
    #[wire(5)]
    pub locked: bool,
    /// The scripts that run in the database of each new clone, by name.
    #[wire(2350)]
    pub sql_scripts: OrdMap<String, SqlScript>,
    /// The Raft log index of the last change.
    #[wire(4)]
    pub revision: u64,
}
