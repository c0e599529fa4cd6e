//! Limits retries to a fraction of all requests. Otherwise, when many upstreams fail, retries would
//! multiply the load on the remaining ones.

use std::sync::atomic::{AtomicI64, Ordering};

/// Repeats are at most a fifth of requests, plus a reserve so that a quiet environment can lose
/// a frontend without losing a request.
#[derive(Debug)]
pub(crate) struct RetryBudget {
    /// In fifths of a repeat.
    tokens: AtomicI64,
}

/// A repeat costs this many fifths; a request brings one.
const RETRY_COST: i64 = 5;

/// The most that is saved: what a frontend with some hundred requests in flight takes with it.
const MAX_TOKENS: i64 = 200 * RETRY_COST;

impl RetryBudget {
    /// A full one.
    pub(crate) fn new() -> Self {
        Self {
            tokens: AtomicI64::new(MAX_TOKENS),
        }
    }

    /// A request came. Racing requests may overshoot the cap by one each, which is nothing.
    pub(crate) fn deposit(&self) {
        if self.tokens.load(Ordering::Relaxed) < MAX_TOKENS {
            self.tokens.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// Pays for one repeat, or refuses it.
    pub(crate) fn withdraw(&self) -> bool {
        let pay = |tokens: i64| (tokens >= RETRY_COST).then_some(tokens - RETRY_COST);
        self.tokens
            .fetch_update(Ordering::Relaxed, Ordering::Relaxed, pay)
            .is_ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_fifth_is_the_most_in_the_long_run() {
        let budget = RetryBudget::new();
        let reserve = (0..).take_while(|_| budget.withdraw()).count();
        assert_eq!(reserve, 200);
        let mut retries = 0;
        for _ in 0..1_000 {
            budget.deposit();
            retries += u32::from(budget.withdraw());
        }
        assert_eq!(retries, 200);
    }
}
