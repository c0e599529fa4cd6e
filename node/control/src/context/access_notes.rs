//! Collects refusals and the uses of tokens, so that callers cannot flood the log with them.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::{Duration, Instant},
};

use fleet_model::{
    Command,
    command::TokenChange,
    team::{Credential, audit::Record},
};
use tokio::sync::Notify;

/// A credential causes one record of refusals in this time.
const REFUSAL_INTERVAL: Duration = Duration::from_secs(60);

#[derive(Default)]
pub(crate) struct AccessNotes {
    pending: Mutex<Pending>,
    pub(crate) added: Notify,
}

#[derive(Default)]
struct Pending {
    used_tokens: BTreeSet<Arc<str>>,
    /// The first refusal that is not recorded yet, and the number of further ones.
    refusals: BTreeMap<Credential, (Record, u32)>,
    recorded: BTreeMap<Credential, Instant>,
}

impl AccessNotes {
    pub(crate) fn note_use(&self, token: &str) {
        self.lock().used_tokens.insert(token.into());
        self.added.notify_one();
    }

    pub(crate) fn note_refusal(&self, record: Record) {
        let mut pending = self.lock();
        let entry = pending.refusals.entry(record.credential.clone());
        entry
            .and_modify(|(_, more)| *more = more.saturating_add(1))
            .or_insert((record, 0));
        self.added.notify_one();
    }

    /// Returns the commands that are due. `added` is notified again if others remain.
    pub(crate) fn take(&self, now: Instant) -> Vec<Command> {
        let Pending {
            used_tokens,
            refusals,
            recorded,
        } = &mut *self.lock();
        let ids = Vec::from_iter(std::mem::take(used_tokens));
        let mut commands =
            Vec::from_iter((!ids.is_empty()).then(|| TokenChange::RecordUse(ids).into()));
        recorded.retain(|_, at| now - *at < REFUSAL_INTERVAL);
        let due: Vec<_> = refusals
            .extract_if(.., |it, _| !recorded.contains_key(it))
            .collect();
        for (credential, (mut record, more)) in due {
            if more > 0 {
                record.detail = format!("{} (and {more} more refusals)", record.detail)
                    .trim()
                    .to_owned();
            }
            recorded.insert(credential, now);
            commands.push(record.into());
        }
        if !refusals.is_empty() {
            self.added.notify_one();
        }
        commands
    }

    fn lock(&self) -> MutexGuard<'_, Pending> {
        self.pending.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
