//! Limits the backlog of a frontend: the requests that were sent after the newest one that it has answered.
//!
//! A request that a later one has overtaken is in no queue, so long polls and slow pages take no room. An
//! abandoned request keeps its room until the app has got past it.

use crate::onset::Onset;

/// A limit keeps the latency below this, unless the requests themselves take longer.
const MIN_TARGET: u64 = 1_000;
/// A limit begins when a new request would wait this long, behind at least [`MIN_BACKLOG`] others.
const HARMFUL_DELAY: u64 = 2_000;
const MIN_BACKLOG: u64 = 8;
/// A limit ends when no request has waited for this time.
const KEPT_FOR: u64 = 10_000;
/// The target rises when half the backlog takes as long, or after so many rounds above it.
const SLOW_ROUNDS: u8 = 12;

#[derive(Clone, Debug, Default)]
pub struct Window {
    /// The numbers of the newest request that was sent, and of the newest that was answered.
    sent: u64,
    answered: u64,
    /// The calls of [`Self::ignored`] since the last response.
    ignored: u64,
    onset: Onset,
    limit: Option<Limit>,
}

/// A request that was admitted.
#[derive(Clone, Copy, Debug)]
pub struct Ticket {
    number: u64,
    /// The backlog with this request.
    backlog: u64,
    pub at: u64,
}

#[derive(Clone, Copy, Debug)]
struct Limit {
    size: u64,
    target: u64,
    lowest_target: u64,
    /// A round has met the lowest target, so the latency did come from a queue.
    has_helped: bool,
    /// The responses in 1,000 s, in the last round that has met the target.
    rate: u64,
    /// A round ends with the response to a later request than this one.
    round: u64,
    slow_rounds: u8,
    /// The backlog and the latency of the first round that was about as slow as the last.
    slow: Option<(u64, u64)>,
    admitted_at: u64,
    /// The requests beyond `size` since the last response.
    probes: u8,
    full_at: u64,
}

impl Window {
    /// Limits a new frontend if `other` is limited. It would otherwise get the excess of all others.
    pub fn inherit(&mut self, other: &Self) {
        self.limit = self.limit.or(other.limit.map(|it| Limit {
            round: self.sent,
            probes: 0,
            ..it
        }));
    }

    #[inline]
    pub(crate) fn admit(&mut self, now: u64) -> Option<Ticket> {
        let backlog = self.sent - self.answered;
        self.limit.take_if(|it| now > it.full_at + KEPT_FOR);
        if let Some(limit) = &mut self.limit {
            if backlog >= limit.size {
                limit.full_at = now;
                // Nobody may be waiting for the backlog any more, and only a response shows its end.
                (now >= limit.admitted_at + limit.probe_interval()).then_some(())?;
                limit.probes = (limit.probes + 1).min(4);
            }
            limit.admitted_at = now;
        }
        self.sent += 1;
        Some(Ticket {
            number: self.sent,
            backlog: backlog + 1,
            at: now,
        })
    }

    /// Records a response that is no server error.
    #[inline]
    pub fn answered(&mut self, ticket: Ticket, now: u64) {
        let backlog = self.sent - self.answered;
        self.onset
            .record_order(ticket.number.abs_diff(self.answered + 1), ticket.backlog);
        let latency = now.saturating_sub(ticket.at).max(1);
        if self.limit.is_none() {
            self.onset.record_latency(latency);
        }
        if self.has_passed(ticket) {
            return;
        }
        (self.answered, self.ignored) = (ticket.number, 0);
        let climbs = self.onset.climbs(latency);
        match &mut self.limit {
            Some(limit) if ticket.number > limit.round => {
                (limit.round, limit.probes) = (self.sent, 0);
                limit.adjust(ticket, latency);
            }
            None if climbs
                && backlog >= MIN_BACKLOG
                && backlog * latency >= HARMFUL_DELAY * ticket.backlog =>
            {
                self.begin(rate(ticket, latency), now);
            }
            _ => {}
        }
    }

    /// Records an error. It overtakes nothing, because it may come from a proxy before the queue.
    pub fn failed(&mut self, ticket: Ticket) {
        self.answered += u64::from(ticket.number == self.answered + 1);
    }

    /// Records that a request that should be quick has got no response. If all visitors leave before
    /// theirs, this is the only sign of a queue. Returns false if the frontend has answered later ones.
    pub fn ignored(&mut self, ticket: Ticket, now: u64) -> bool {
        if self.has_passed(ticket) {
            return false;
        }
        self.ignored += 1;
        if self.ignored >= MIN_BACKLOG && self.limit.is_none() {
            self.begin(1, now);
        }
        true
    }

    /// Whether the frontend has answered this request or a later one.
    #[must_use]
    pub fn has_passed(&self, ticket: Ticket) -> bool {
        ticket.number <= self.answered
    }

    pub(crate) fn has_helped(&self) -> bool {
        self.limit.is_some_and(|it| it.has_helped)
    }

    fn begin(&mut self, rate: u64, now: u64) {
        let target = (self.onset.usual_latency() * 2).max(MIN_TARGET);
        self.limit = Some(Limit {
            size: size_for(rate, target),
            target,
            rate,
            probes: 0,
            lowest_target: target,
            has_helped: false,
            slow: None,
            round: self.sent,
            slow_rounds: 0,
            admitted_at: now,
            full_at: now,
        });
    }
}

impl Limit {
    /// A probe waits until a response is overdue. Otherwise the probes alone overload frontends that
    /// share a slow CPU or database, because each ingress sends its own to each of them.
    fn probe_interval(&self) -> u64 {
        let overdue = self.slow.map_or(self.target, |(_, latency)| latency * 2);
        (overdue << self.probes).min(KEPT_FOR)
    }

    fn adjust(&mut self, ticket: Ticket, latency: u64) {
        let rate = rate(ticket, latency);
        if latency <= self.target {
            (self.slow_rounds, self.slow) = (0, None);
            self.has_helped |= latency <= self.lowest_target;
            if ticket.backlog * 2 >= self.size {
                self.size =
                    size_for(rate, self.target).clamp(self.size + self.size / 8 + 1, self.size * 2);
                self.rate = rate;
            }
            return;
        }
        self.slow_rounds += 1;
        self.slow
            .take_if(|(_, before)| before.abs_diff(latency) > latency / 8);
        let (backlog, _) = *self.slow.get_or_insert((ticket.backlog, latency));
        let has_no_effect = backlog >= (ticket.backlog * 2).max(MIN_BACKLOG);
        if has_no_effect || self.slow_rounds == SLOW_ROUNDS {
            (self.target, self.slow_rounds, self.slow) = (latency + latency / 4, 0, None);
            self.size = size_for(self.rate, self.target);
        } else {
            // The ingress with the highest target sets the latency for all, so a target must come down again.
            self.target = (self.target - self.target / 4).max(self.lowest_target);
            self.size = size_for(rate, self.target).min(self.size);
        }
    }
}

/// Returns the responses in 1,000 s, by Little's law.
fn rate(ticket: Ticket, latency: u64) -> u64 {
    ticket.backlog * 1_000_000 / latency
}

/// Returns the backlog that takes four fifths of `target`.
fn size_for(rate: u64, target: u64) -> u64 {
    (rate * target / 1_250_000).max(1)
}
