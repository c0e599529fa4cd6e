//! Log entries.

use std::sync::Arc;

use super::{
    ChannelChange, Command, OffsiteCommand, ProblemChange, ProtectionChange, Rotation,
    SnapshotCommand, TeamChange, TokenChange,
};
use crate::{Time, ids::RequestId, state::RequestFingerprint, team::audit};

/// A committed command with its log metadata.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entry {
    pub index: u64,
    /// The time at which the leader proposed it.
    pub time: Time,
    /// The idempotency key. `None` for commands that fleet itself issues: a repeated one is
    /// rejected because the revision that it expects has changed.
    pub request: Option<RequestId>,
    /// The user; `fleet` for system commands.
    pub actor: Arc<str>,
    pub command: Command,
}

/// What an entry says about the call that has caused it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Provenance {
    pub fingerprint: Option<RequestFingerprint>,
    /// It is appended to the audit log with the outcome of the command.
    pub audit: Option<audit::Record>,
}

macro_rules! boxed {
    ($($variant:ident($family:ty)),*) => {$(
        impl From<$family> for Command {
            fn from(command: $family) -> Self {
                Self::$variant(Box::new(command))
            }
        }
    )*};
}

boxed!(
    Snapshot(SnapshotCommand),
    Offsite(OffsiteCommand),
    Team(TeamChange),
    Token(TokenChange),
    Channel(ChannelChange),
    Problem(ProblemChange),
    Protection(ProtectionChange),
    Rotate(Rotation),
    Audit(audit::Record)
);
