//! Moves the rotation of the certificate authority to its next stage once all live nodes have
//! confirmed the current one.

use super::Draft;
use crate::{State, command::Command, command::TrustChange};

pub(super) fn plan(state: &State, draft: &mut Draft) {
    let Some(rotation) = &state.trust.rotation else {
        return;
    };
    if state.nodes_blocking_rotation().is_empty() {
        let from = rotation.stage;
        let advance = TrustChange::Advance { from };
        draft.commands.push(Command::Trust(Box::new(advance)));
    }
}
