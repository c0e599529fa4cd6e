//! Apps.

pub mod autoscaling;
pub mod environment;
pub mod logs;
pub mod preview;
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
    /// Newest first. Their hosts and webhooks work until another app takes the name.
    #[wire(3600)]
    pub former_names: Vec<AppName>,
    /// See [`Self::stored_name`].
    #[wire(3601)]
    pub first_name: Option<AppName>,
    #[wire(3602)]
    pub renamed: Option<Time>,
    #[wire(3800)]
    pub previews: Option<preview::Previews>,
}

impl App {
    /// Returns the name that it was created with, from which its Git keys are derived.
    #[must_use]
    pub fn stored_name(&self) -> &AppName {
        self.first_name.as_ref().unwrap_or(&self.name)
    }
}
