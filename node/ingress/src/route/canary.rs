//! Divides the clients of a pool between two releases.
//!
//! Each client draws a number below 100 and keeps it in a cookie. It gets the new release while the
//! share is above that number, so all ingresses agree, and a rising share moves no client back.

use std::sync::atomic::{AtomicU32, Ordering};

use fleet_proto::internal::{EnvironmentRoutes, ReleasePool};
use http::{HeaderMap, HeaderValue};

use crate::protocol::headers::cookies;

/// This many failures of the new release are reported at once, instead of within a second.
const PROMPT_FAILURES: u32 = 16;

#[derive(Debug)]
pub(super) struct Split {
    percent: u32,
    /// For each upstream of the pool.
    is_new: Vec<bool>,
    /// It names the rollout, so that not every canary hits the same clients.
    cookie_prefix: String,
    failures: AtomicU32,
}

impl Split {
    pub(super) fn of(routes: &EnvironmentRoutes, pool: &ReleasePool) -> Option<Self> {
        let canary = pool.canary.as_ref()?;
        let own = routes
            .pools
            .iter()
            .find(|it| it.release == canary.release && it.service == pool.service)?;
        let new: std::collections::HashSet<_> =
            own.backends.iter().map(|it| it.frontend_id).collect();
        Some(Self {
            percent: canary.percent,
            is_new: pool
                .backends
                .iter()
                .map(|it| new.contains(&it.frontend_id))
                .collect(),
            cookie_prefix: format!("fleet_canary={}.", canary.rollout),
            failures: AtomicU32::new(0),
        })
    }

    pub(super) fn number_of(&self, headers: &HeaderMap) -> Option<u8> {
        cookies(headers).find_map(|it| {
            str::from_utf8(it.strip_prefix(self.cookie_prefix.as_bytes())?)
                .ok()?
                .parse()
                .ok()
        })
    }

    pub(super) fn serves(&self, upstream: usize, number: u8) -> bool {
        self.is_new[upstream] == (u32::from(number) < self.percent)
    }

    pub(super) fn cookie(&self, number: u8, secure: bool) -> Option<HeaderValue> {
        let secure = if secure { "; Secure" } else { "" };
        format!(
            "{}{number}; Path=/; HttpOnly; SameSite=Lax{secure}",
            self.cookie_prefix
        )
        .try_into()
        .ok()
    }

    /// Returns whether the leader should get a report now.
    pub(super) fn count_failure(&self, upstream: usize) -> bool {
        self.is_new[upstream] && self.failures.fetch_add(1, Ordering::Relaxed) < PROMPT_FAILURES
    }
}
