//! Limits retries to a fraction of all requests. Otherwise, when many upstreams fail, retries would
//! multiply the load on the remaining ones.

use std::sync::atomic::{AtomicI64, Ordering};

/// A token bucket that allows retries for a fifth of all requests. It starts full, so that an
/// environment with little traffic can lose an upstream without failing requests.
#[derive(Debug)]
pub(crate) struct RetryBudget {
    tokens: AtomicI64,
}

/// The tokens that a retry costs. Each request adds one.
const RETRY_COST: i64 = 5;

/// Enough for the failure of an upstream with 200 requests in flight.
const MAX_TOKENS: i64 = 200 * RETRY_COST;

impl RetryBudget {
    pub(crate) fn new() -> Self {
        Self {
            tokens: AtomicI64::new(MAX_TOKENS),
        }
    }

    /// Adds the token of one request. Concurrent requests may each exceed the maximum by one, which
    /// is harmless.
    pub(crate) fn deposit(&self) {
        if self.tokens.load(Ordering::Relaxed) < MAX_TOKENS {
            self.tokens.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// Takes the tokens for one retry. Returns false if there are too few.
    pub(crate) fn withdraw(&self) -> bool {
        let subtract_cost = |tokens: i64| (tokens >= RETRY_COST).then_some(tokens - RETRY_COST);
        self.tokens
            .fetch_update(Ordering::Relaxed, Ordering::Relaxed, subtract_cost)
            .is_ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sustained_retries_are_limited_to_a_fifth_of_requests() {
        let budget = RetryBudget::new();
        let initial_retries = (0..).take_while(|_| budget.withdraw()).count();
        assert_eq!(initial_retries, 200);
        let mut retries = 0;
        for _ in 0..1_000 {
            budget.deposit();
            retries += u32::from(budget.withdraw());
        }
        assert_eq!(retries, 200);
    }
}
