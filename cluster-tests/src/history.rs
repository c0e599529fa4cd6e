//! The requests and responses of a load test, and their statistics.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

/// One request and its result.
#[derive(Debug, Clone)]
pub struct Exchange {
    /// When the request was due to be sent.
    pub scheduled: Instant,
    /// When the client began to send or to connect. Never before `scheduled`.
    pub sent: Instant,
    /// The time from `scheduled` to the last byte of the response, or to the failure.
    pub took: Duration,
    pub ingress: SocketAddr,
    pub outcome: Outcome,
    /// Whether the request was sent again because the server had closed the idle connection. Every
    /// HTTP client does this (RFC 9112, 9.3.1).
    pub resent: bool,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Outcome {
    Response {
        status: u16,
        body: String,
    },
    /// The reason why there was no complete response.
    Error(String),
}

impl Exchange {
    /// Returns whether the status was 2xx or 3xx.
    pub fn succeeded(&self) -> bool {
        matches!(
            &self.outcome,
            Outcome::Response {
                status: 200..=399,
                ..
            }
        )
    }

    /// Returns the reason for a failure, short enough to group failures by.
    pub fn failure(&self) -> Option<String> {
        match &self.outcome {
            Outcome::Response {
                status: 200..=399, ..
            } => None,
            Outcome::Response { status, body } => {
                let first = body.lines().next().unwrap_or_default();
                Some(format!("status {status}: {first}"))
            }
            Outcome::Error(cause) => Some(cause.clone()),
        }
    }

    pub fn ended(&self) -> Instant {
        self.scheduled + self.took
    }

    /// Returns the body of a successful response.
    pub fn body(&self) -> Option<&str> {
        match &self.outcome {
            Outcome::Response {
                status: 200..=399,
                body,
            } => Some(body),
            _ => None,
        }
    }
}

/// All exchanges, in the order of completion.
#[derive(Debug, Clone, Default)]
pub struct History {
    pub exchanges: Vec<Exchange>,
}

impl History {
    pub fn sent(&self) -> usize {
        self.exchanges.len()
    }

    pub fn failed(&self) -> usize {
        self.exchanges
            .iter()
            .filter(|exchange| !exchange.succeeded())
            .count()
    }

    pub fn resent(&self) -> usize {
        self.exchanges
            .iter()
            .filter(|exchange| exchange.resent)
            .count()
    }

    /// Returns the number of failures by ingress and cause, most frequent first.
    pub fn failures(&self) -> Vec<(String, usize)> {
        let mut causes: BTreeMap<String, usize> = BTreeMap::new();
        for exchange in &self.exchanges {
            if let Some(cause) = exchange.failure() {
                *causes
                    .entry(format!("{} {cause}", exchange.ingress))
                    .or_default() += 1;
            }
        }
        let mut causes: Vec<(String, usize)> = causes.into_iter().collect();
        causes.sort_by_key(|(_, count)| std::cmp::Reverse(*count));
        causes
    }

    /// Returns the latency that `share` (0 to 1) of the successful requests did not exceed.
    pub fn percentile(&self, share: f64) -> Duration {
        let mut times: Vec<Duration> = self
            .exchanges
            .iter()
            .filter(|exchange| exchange.succeeded())
            .map(|exchange| exchange.took)
            .collect();
        times.sort_unstable();
        let last = times.len().saturating_sub(1);
        #[expect(
            clippy::cast_possible_truncation,
            clippy::cast_sign_loss,
            clippy::cast_precision_loss,
            reason = "an index into a list that fits into memory"
        )]
        let index = (last as f64 * share).round() as usize;
        times.get(index).copied().unwrap_or_default()
    }

    /// Returns the number of successful responses for each distinct body.
    pub fn bodies(&self) -> BTreeMap<&str, usize> {
        let mut bodies = BTreeMap::new();
        for body in self.exchanges.iter().filter_map(Exchange::body) {
            *bodies.entry(body).or_default() += 1;
        }
        bodies
    }

    /// Returns the exchanges that were scheduled in `from..to`.
    pub fn between(&self, from: Instant, to: Instant) -> History {
        let in_range = |exchange: &&Exchange| (from..to).contains(&exchange.scheduled);
        let exchanges = self.exchanges.iter().filter(in_range);
        History {
            exchanges: exchanges.cloned().collect(),
        }
    }

    /// Returns the exchanges that were scheduled at or after `moment`.
    pub fn since(&self, moment: Instant) -> History {
        let exchanges = self
            .exchanges
            .iter()
            .filter(|exchange| exchange.scheduled >= moment);
        History {
            exchanges: exchanges.cloned().collect(),
        }
    }
}

impl std::fmt::Display for History {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(
            f,
            "{} requests sent, {} failed; latency p50 {:.1?}, p99 {:.1?}, max {:.1?}; \
             {} sent again because an idle connection had been closed",
            self.sent(),
            self.failed(),
            self.percentile(0.5),
            self.percentile(0.99),
            self.percentile(1.0),
            self.resent(),
        )?;
        for (cause, count) in self.failures().into_iter().take(8) {
            write!(f, "\n  {count} x {cause}")?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn exchange(outcome: Outcome, millis: u64) -> Exchange {
        Exchange {
            scheduled: Instant::now(),
            sent: Instant::now(),
            took: Duration::from_millis(millis),
            ingress: "127.0.0.1:1".parse().unwrap(),
            outcome,
            resent: false,
        }
    }

    #[test]
    fn statistics_match_the_exchanges() {
        let response = |status| Outcome::Response {
            status,
            body: "v1".to_owned(),
        };
        let mut exchanges: Vec<Exchange> =
            (1..=100).map(|ms| exchange(response(200), ms)).collect();
        exchanges.push(exchange(response(503), 5));
        exchanges.push(exchange(Outcome::Error("reset".to_owned()), 5));
        let history = History { exchanges };
        assert_eq!((history.sent(), history.failed()), (102, 2));
        assert_eq!(history.percentile(0.5), Duration::from_millis(51));
        assert_eq!(history.percentile(1.0), Duration::from_millis(100));
        assert_eq!(history.bodies()["v1"], 100);
        let causes: Vec<String> = history
            .failures()
            .into_iter()
            .map(|(cause, _)| cause)
            .collect();
        assert_eq!(causes, ["127.0.0.1:1 reset", "127.0.0.1:1 status 503: v1"]);
    }
}
