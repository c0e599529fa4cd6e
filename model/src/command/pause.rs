//! What a paused cluster refuses, and how it is resumed.

use std::sync::Arc;

use super::{AcmeChange, CertificateChange, Command, Detail, GitChange, JobCommand, timer};
use crate::{State, cluster::event};

/// Whether a command starts code of an app or contacts a CA, or would wait for that without end.
/// Loads, promotions and rollbacks check the pause themselves, because several commands begin them.
pub(super) fn needs_resume(command: &Command) -> bool {
    match command {
        Command::Activate { .. }
        | Command::Deactivate { .. }
        | Command::Restart { .. }
        | Command::AdvanceRollout { .. }
        | Command::Place(_)
        | Command::Timer(_) => true,
        Command::Job(job) => matches!(**job, JobCommand::Run { .. } | JobCommand::Place(_)),
        Command::Git(_, change) => matches!(**change, GitChange::Start(..)),
        Command::Certificate(change) => matches!(
            **change,
            CertificateChange::UpdateAutomatic
                | CertificateChange::Acme(AcmeChange::Manage(_) | AcmeChange::Begin { .. })
        ),
        _ => false,
    }
}

pub(super) fn resume(state: &mut State, actor: &Arc<str>) -> Detail {
    if std::mem::take(&mut state.cluster.paused) {
        // The runs that were due during the pause are not made up.
        timer::skip_to_now(state);
        let event = event::cluster::resumed("the cluster is resumed");
        state.record(actor, None, state.cluster.id.clone(), event);
    }
    Detail::Done
}
