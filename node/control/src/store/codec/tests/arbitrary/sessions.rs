//! Generates the command that records an interactive session in a frontend.

use fleet_model::{Command, command::NewSession, ids::FrontendId};
use proptest::prelude::*;

use super::text;

pub(super) fn command() -> impl Strategy<Value = Command> {
    ((0..8_u64).prop_map(FrontendId), text())
        .prop_map(|(process, action)| Command::RecordSession(NewSession { process, action }))
}
