//! Events: the history of changes, with their actors and reasons.

mod types;

use std::{collections::BTreeMap, fmt::Display, sync::Arc};

use fleet_wire::Wire;
use strum::IntoStaticStr;

pub use self::types::*;
use crate::{
    Cause, Time,
    ids::{AppName, EnvironmentKey},
};

/// One entry of the history.
#[derive(Clone, Debug, PartialEq, Eq, Wire)]
pub struct Event {
    /// Increases by one per event and is never reused. Clients resume a stream from it.
    #[wire(1)]
    pub sequence: u64,
    /// Log index of the command that caused it.
    #[wire(2)]
    pub index: u64,
    #[wire(3)]
    pub at: Time,
    /// The user, or `fleet` for system commands.
    #[wire(4)]
    pub actor: Arc<str>,
    #[wire(5)]
    pub kind: Kind,
    /// The environment, if the event belongs to one.
    #[wire(6)]
    pub environment: Option<EnvironmentKey>,
    /// The app, if the event is about an app or a build outside any environment. Always `None` at
    /// format level 1.
    #[wire(9)]
    pub app: Option<AppName>,
    /// The affected object, such as a release, frontend or node.
    #[wire(7)]
    pub subject: String,
    #[wire(8, unhashed)]
    pub message: String,
    /// One of [`TYPES`], or a type of a newer version. Empty below format level 3.
    #[wire(10)]
    pub type_name: String,
    /// Not hashed, so that a type can get another field without a new format level.
    #[wire(11, unhashed)]
    pub fields: BTreeMap<String, String>,
}

impl Event {
    /// Decodes the field `reason` of a failed process.
    pub(crate) fn cause(&self) -> Option<Cause> {
        Some(Cause::from_stored(self.fields.get("reason")?))
    }
}

/// What happened. Each type of event has a function that returns one.
#[derive(Clone, Debug)]
pub(crate) struct Description {
    pub(crate) kind: Kind,
    pub(crate) type_name: &'static str,
    pub(crate) fields: Vec<(&'static str, String)>,
    pub(crate) message: String,
}

impl Description {
    /// Puts `subject` in front of the message.
    pub(crate) fn after(self, subject: impl Display) -> Self {
        let message = format!("{subject} {}", self.message);
        Self { message, ..self }
    }
}

impl Event {
    /// The app that it belongs to.
    #[must_use]
    pub fn app_name(&self) -> Option<&AppName> {
        let of_environment = self.environment.as_ref().map(|key| &key.app);
        of_environment.or(self.app.as_ref())
    }
}

/// The category of an event, for filters. `fleet/v1/events.proto` lists the names.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Wire, IntoStaticStr)]
#[strum(serialize_all = "lowercase")]
pub enum Kind {
    #[wire(1)]
    Cluster,
    #[wire(2)]
    Node,
    #[wire(3)]
    App,
    #[wire(4)]
    Build,
    #[wire(5)]
    Environment,
    #[wire(6)]
    Release,
    #[wire(7)]
    Rollout,
    #[wire(8)]
    Frontend,
    #[wire(9)]
    Scaling,
    #[wire(400)]
    Certificate,
    #[wire(500)]
    Whitelist,
    #[wire(2000)]
    Resource,
    #[wire(2300)]
    Snapshot,
}

impl Kind {
    #[must_use]
    pub fn as_str(self) -> &'static str {
        self.into()
    }
}

/// The number of events kept. It bounds memory and Raft snapshot size, and covers about a month of
/// heavy use.
pub const KEPT: usize = 10_000;

/// The subject of the events that report the progress of a rollout, such as
/// `Status: Running => Pending`. The rollout's other events have the release as their subject.
pub const ROLLOUT_STATUS: &str = "app";
