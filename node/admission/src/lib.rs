//! Keeps the queue of an overloaded frontend in the ingress (docs/adr/0038-overload.md).
//!
//! In the listen queue of an app, a request can be neither dropped nor given to another frontend, so
//! the app ends up working for visitors who have left. Here, the excess waits or is refused.
//!
//! There is no I/O and no clock, so simulations run the same code. Times are in milliseconds.

mod onset;
mod window;

use std::collections::BTreeMap;

pub use self::window::{Ticket, Window};

/// The most requests that wait for one frontend.
pub const MAX_WAITING: usize = 1_000;
/// A burst that is served within this time fails no request.
const LONG_WAIT: u64 = 5_000;
/// The wait until a limit has shown that there is a queue.
const LONGEST_WAIT: u64 = 15_000;
/// The wait while requests are being refused. The queue outlasts a spike by this time.
const SHORT_WAIT: u64 = 1_000;

/// The requests of one ingress to one frontend. `T` identifies one that waits.
#[derive(Debug)]
pub struct Queue<T> {
    pub window: Window,
    waiting: BTreeMap<Place, T>,
    entered: u64,
    refuses_until: u64,
    /// If not all can be served, the oldest are the most likely to leave before their response.
    newest_first_until: u64,
}

/// A position in a [`Queue`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Place {
    since: u64,
    number: u64,
}

impl<T> Default for Queue<T> {
    fn default() -> Self {
        Self {
            window: Window::default(),
            waiting: BTreeMap::new(),
            entered: 0,
            refuses_until: 0,
            newest_first_until: 0,
        }
    }
}

impl<T> Queue<T> {
    #[must_use]
    pub fn waiting(&self) -> usize {
        self.waiting.len()
    }

    /// Admits a new request, unless it must wait.
    #[inline]
    pub fn admit(&mut self, now: u64) -> Option<Ticket> {
        self.waiting.is_empty().then(|| self.window.admit(now))?
    }

    /// Adds a request. It may have waited for another frontend `since` an earlier time.
    pub fn push(&mut self, since: u64, request: T) -> Place {
        self.entered += 1;
        let place = Place {
            since,
            number: self.entered,
        };
        self.waiting.insert(place, request);
        place
    }

    /// Removes a request that goes elsewhere, or whose visitor has left.
    pub fn remove(&mut self, place: Place) -> Option<T> {
        self.waiting.remove(&place)
    }

    /// Records that a visitor has left without a response.
    pub fn note_departure(&mut self, now: u64) {
        self.newest_first_until = now + LONG_WAIT;
    }

    /// Takes a request whose wait is over. One without a ticket is refused.
    #[inline]
    pub fn pop(&mut self, now: u64) -> Option<(T, Option<Ticket>)> {
        let is_full = self.waiting.len() > MAX_WAITING;
        let oldest = self.waiting.first_entry()?;
        let wait = match self.window.has_helped() {
            _ if now < self.refuses_until => SHORT_WAIT,
            true => LONG_WAIT,
            false => LONGEST_WAIT,
        };
        if is_full || now >= oldest.key().since + wait {
            (self.refuses_until, self.newest_first_until) = (now + LONG_WAIT, now + LONG_WAIT);
            return Some((oldest.remove(), None));
        }
        let ticket = self.window.admit(now)?;
        let request = match now < self.newest_first_until {
            true => self.waiting.pop_last()?.1,
            false => oldest.remove(),
        };
        Some((request, Some(ticket)))
    }
}

#[cfg(test)]
mod tests;
