//! Allows one writer at a time for each resumable upload. A claim is the right to write, and a new
//! writer takes it from the previous one.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::{Duration, Instant},
};

use super::{Digest, Error};

/// The current writer of each partial upload.
#[derive(Default)]
pub(super) struct Claims(Mutex<BTreeMap<Digest, Arc<Mutex<ClaimState>>>>);

/// The right to write, until another writer takes it.
#[derive(Clone)]
pub(super) struct Claim {
    number: u64,
    state: Arc<Mutex<ClaimState>>,
}

pub(super) struct ClaimState {
    /// The number of the valid claim.
    number: u64,
    /// The time at which the current writer last used its claim.
    last_used: Instant,
}

impl Default for ClaimState {
    fn default() -> Self {
        Self {
            number: 0,
            last_used: Instant::now(),
        }
    }
}

impl Claims {
    /// Takes the right to write from the current writer, after its write in progress has finished.
    pub(super) fn take(&self, digest: &Digest) -> Claim {
        let state = {
            let mut claims = lock(&self.0);
            // Only the map still refers to the entries of finished uploads.
            claims.retain(|_, state| Arc::strong_count(state) > 1);
            claims.entry(digest.clone()).or_default().clone()
        };
        let number = {
            let mut guard = lock(&state);
            guard.number += 1;
            guard.number
        };
        Claim { number, state }
    }

    /// Returns how long the current writer has been idle, or `None` if there is no writer.
    pub(super) fn idle(&self, digest: &Digest) -> Option<Duration> {
        let state = lock(&self.0).get(digest).cloned()?;
        // Two references are the map's and this function's. Any further one is a claim.
        (Arc::strong_count(&state) > 2).then(|| lock(&state).last_used.elapsed())
    }
}

impl Claim {
    /// Prevents a takeover for as long as the guard lives. Fails if another writer has taken over.
    pub(super) fn lock_if_current(&self) -> Result<MutexGuard<'_, ClaimState>, Error> {
        let mut guard = lock(&self.state);
        if guard.number == self.number {
            guard.last_used = Instant::now();
            Ok(guard)
        } else {
            Err(Error::TakenOver)
        }
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    // A panic cannot leave the map or the number inconsistent.
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
