//! Advances the rotation (replacement) of the cluster's certificate authority once all live nodes
//! have completed its current stage: first they trust the new authority, then they get a
//! certificate from it.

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
