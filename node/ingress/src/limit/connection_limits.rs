//! Limits per client address on open connections and on TLS handshakes per second.
//!
//! A connection belongs to no environment before its first request, so these are node settings.
//! Trusted proxies and load balancers are exempt, because they connect on behalf of many clients.

use std::io;
use std::net::IpAddr;
use std::num::NonZeroU32;
use std::sync::Arc;
use std::time::Instant;

use super::env_limits::{CONNECTIONS_SCOPE, HANDSHAKES_SCOPE};
use super::per_ip::{IpPermit, PerIpTable};
use super::rate_limit::RateLimit;
use crate::clock::now_ns;
use crate::config::Network;

/// Limits for one client address. `None` means unlimited.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PerIpLimits {
    /// Concurrent connections.
    pub connections: Option<NonZeroU32>,
    /// TLS handshakes per second. This is also the burst size.
    pub handshakes: Option<NonZeroU32>,
}

/// Enforces [`PerIpLimits`] on new connections.
#[derive(Debug)]
pub(crate) struct ConnectionLimiter {
    per_ip: Arc<PerIpTable>,
    trusted: Vec<Network>,
    limits: PerIpLimits,
    /// The origin of the rate limit's clock.
    started: Instant,
}

impl ConnectionLimiter {
    pub(crate) fn new(
        per_ip: Arc<PerIpTable>,
        trusted: Vec<Network>,
        limits: PerIpLimits,
        started: Instant,
    ) -> Self {
        Self {
            per_ip,
            trusted,
            limits,
            started,
        }
    }

    /// Counts a connection until the returned permit is dropped.
    ///
    /// # Errors
    /// If the client exceeds a limit. The caller then closes the connection without a response,
    /// because responding would cost more than accepting it did.
    pub(crate) fn acquire(&self, client: IpAddr, tls: bool) -> io::Result<Option<IpPermit>> {
        let PerIpLimits {
            connections,
            handshakes,
        } = self.limits;
        let handshakes = handshakes.filter(|_| tls);
        let is_trusted = || self.trusted.iter().any(|network| network.contains(client));
        if (connections.is_none() && handshakes.is_none()) || is_trusted() {
            return Ok(None);
        }
        let now = now_ns(self.started);
        let acquire = |scope, max, rate| {
            let permit = self.per_ip.acquire(scope, client, max, rate, now);
            permit.map_err(|_| io::Error::other("the client address exceeds its connection limit"))
        };
        let ip_permit = match connections {
            None => None,
            Some(max) => Some(acquire(CONNECTIONS_SCOPE, Some(max.get()), None)?),
        };
        if let Some(per_second) = handshakes {
            let per_second = per_second.get();
            acquire(
                HANDSHAKES_SCOPE,
                None,
                RateLimit::new(per_second, per_second),
            )?;
        }
        Ok(ip_permit)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn connections_and_handshakes_are_limited_except_for_trusted_proxies() {
        let trusted = vec!["10.0.0.0/8".parse().unwrap()];
        let limits = PerIpLimits {
            connections: NonZeroU32::new(2),
            handshakes: NonZeroU32::new(1),
        };
        let connection_limiter =
            ConnectionLimiter::new(Arc::default(), trusted, limits, Instant::now());
        let acquire =
            |address: &str, tls| connection_limiter.acquire(address.parse().unwrap(), tls);
        let first = acquire("192.0.2.1", true).unwrap();
        acquire("192.0.2.1", true).expect_err("a second handshake within a second");
        // The rejected connection is not counted.
        let second = acquire("192.0.2.1", false).unwrap();
        acquire("192.0.2.1", false).expect_err("a third connection");
        drop(first);
        drop(acquire("192.0.2.1", false).unwrap());
        drop((acquire("192.0.2.2", true).unwrap(), second));
        for _ in 0..10 {
            assert!(acquire("10.0.0.1", true).unwrap().is_none());
        }
    }
}
