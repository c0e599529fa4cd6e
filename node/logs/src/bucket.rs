//! A rate limit that allows bursts.

use std::time::Instant;

pub struct TokenBucket {
    per_second: f64,
    burst: f64,
    tokens: f64,
    updated: Option<Instant>,
}

impl TokenBucket {
    #[must_use]
    pub fn new(per_second: u32, burst: u32) -> Self {
        Self {
            per_second: per_second.into(),
            burst: burst.into(),
            tokens: burst.into(),
            updated: None,
        }
    }

    /// Takes all `tokens`, or none.
    pub fn take(&mut self, tokens: usize, now: Instant) -> bool {
        let elapsed = now - self.updated.replace(now).unwrap_or(now);
        self.tokens = (self.tokens + elapsed.as_secs_f64() * self.per_second).min(self.burst);
        let available = self.tokens >= tokens as f64;
        if available {
            self.tokens -= tokens as f64;
        }
        available
    }
}
