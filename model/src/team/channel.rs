//! The destinations of notifications.

use std::collections::{BTreeMap, BTreeSet};

use fleet_wire::Wire;
use strum::IntoStaticStr;

pub use super::topic::Topic;
use super::{grant::Scope, problem::Key};
use crate::{Cause, Time};

#[derive(Clone, Debug, PartialEq, Eq, Wire)]
pub struct Channel {
    #[wire(1)]
    pub format: Format,
    /// An e-mail address or a URL. A URL is a secret.
    #[wire(2)]
    pub target: String,
    /// The key that signs a webhook.
    #[wire(3)]
    pub secret: Vec<u8>,
    #[wire(4)]
    pub scope: Scope,
    #[wire(5)]
    pub topics: BTreeSet<Topic>,
    /// Whether the target may be a private address. Only an admin of the cluster allows that.
    #[wire(6)]
    pub allows_private: bool,
    #[wire(7)]
    pub progress: Progress,
    /// Why the last delivery failed.
    #[wire(8)]
    pub failure: Option<Cause>,
    #[wire(9)]
    pub revision: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Wire, IntoStaticStr)]
#[strum(serialize_all = "lowercase")]
pub enum Format {
    #[wire(1)]
    Slack,
    #[wire(2)]
    Discord,
    #[wire(3)]
    Email,
    #[wire(4)]
    Webhook,
    #[wire(5)]
    Syslog,
}

impl Format {
    #[must_use]
    pub fn as_str(self) -> &'static str {
        self.into()
    }
}

/// What a channel has received. It is committed after a delivery, so a new leader may repeat one.
#[derive(Clone, Debug, Default, PartialEq, Eq, Wire)]
pub struct Progress {
    /// The sequence number of the last event that was handled.
    #[wire(1)]
    pub event: u64,
    #[wire(2)]
    pub audit_record: u64,
    /// The failures that were reported from events, and that no success has followed.
    #[wire(3)]
    pub open: BTreeMap<String, OpenProblem>,
    /// The problems that were sent, and whose end was not, with the sequence numbers of their incidents.
    #[wire(4)]
    pub told: BTreeMap<Key, u64>,
}

#[derive(Clone, Debug, PartialEq, Eq, Wire)]
pub struct OpenProblem {
    /// The type, scope, subject, sequence number and time of its latest event.
    #[wire(1)]
    pub event_type: String,
    #[wire(2)]
    pub scope: Scope,
    #[wire(3)]
    pub subject: String,
    #[wire(4)]
    pub sequence: u64,
    #[wire(5)]
    pub at: Time,
    #[wire(6)]
    pub reported: Time,
    /// How often it has occurred since it was reported.
    #[wire(7)]
    pub repeats: u32,
}

#[derive(Clone, Debug, PartialEq, Eq, Wire)]
pub struct MailServer {
    /// Without a user name or password.
    #[wire(1)]
    pub url: String,
    #[wire(2)]
    pub from: String,
    #[wire(3)]
    pub username: String,
    #[wire(4)]
    pub password: String,
}
