//! Keeps two processes from having an exclusive [`Claim`] with the same name. A claim names
//! something that a process uses, such as a volume or a GPU.
//!
//! Claims are stored on disk with the process, and end only when it and all its descendants are
//! gone. The guarantee therefore survives the death of this supervisor and of the agent.

use super::{
    super::{
        process::Process,
        spec::{Claim, ProcessSpec},
        status::Phase,
    },
    Refusal, Refused, Table, refuse,
};

impl Table {
    /// Refuses a new process if another has the same exclusive claim, or if the processes with one
    /// of its claims are frozen (paused while their files are copied). For a freeze, or a process
    /// that is already ending, the refusal is `Refusal::Internal`, so that the client tries again.
    pub(super) fn check_claims(&self, spec: &ProcessSpec) -> Result<(), Refused> {
        for claim @ Claim { name, exclusive } in &spec.claims {
            if self
                .freeze
                .as_ref()
                .is_some_and(|it| it.claims.contains(name))
            {
                let text = format!("the users of {name} are frozen");
                return Err(refuse(Refusal::Internal, text));
            }
            let conflicts = |other: &&Process| *exclusive && other.spec.claims.contains(claim);
            if let Some(other) = self.claimants(std::slice::from_ref(name)).find(conflicts) {
                let kind = match other.phase {
                    Phase::Stopping | Phase::Clearing => Refusal::Internal,
                    _ => Refusal::Invalid,
                };
                let text = format!("{name} is in use by process {}", other.spec.id);
                return Err(refuse(kind, text));
            }
        }
        Ok(())
    }

    /// Returns the processes that claim any of `names` and have not exited.
    pub(super) fn claimants<'a>(
        &'a self,
        names: &'a [String],
    ) -> impl Iterator<Item = &'a Process> {
        self.processes.values().filter(move |process| {
            process.phase != Phase::Exited
                && process
                    .spec
                    .claims
                    .iter()
                    .any(|it| names.contains(&it.name))
        })
    }
}
