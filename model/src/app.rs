//! Apps: what is released.

use fleet_wire::Wire;

use crate::{
    Time,
    ids::{AppName, EnvironmentName},
};

/// A thing that is released. `prod` is created with it.
#[derive(Clone, Debug, PartialEq, Eq, Wire)]
pub struct App {
    #[wire(1)]
    pub name: AppName,
    #[wire(2)]
    pub created: Time,
    /// The environment meant by commands that name none.
    #[wire(3)]
    pub default_environment: EnvironmentName,
    /// Guards deletion (`apps lock`).
    #[wire(5)]
    pub locked: bool,
    /// Log index of the last change.
    #[wire(4)]
    pub revision: u64,
}
