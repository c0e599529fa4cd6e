//! ACME renewal information (RFC 9773): the server suggests when to renew, for example before it
//! revokes a certificate.

use fleet_wire::Wire;

use super::jitter_within;
use crate::{
    Time,
    time::Millis,
    traffic::certificate::{Certificate, IssuedCertificate},
};

/// Bounds for the time between two queries, whatever `Retry-After` asks for.
const MIN_INTERVAL: Millis = Millis::seconds(60);
const MAX_INTERVAL: Millis = Millis::seconds(12 * 3_600);

/// The interval when the server sends no `Retry-After`, and after a permanent error (RFC 9773,
/// 4.3.3).
const DEFAULT_INTERVAL: Millis = Millis::seconds(6 * 3_600);

/// The number of consecutive temporary errors that are retried with backoff.
const QUICK_RETRIES: u32 = 4;

/// The minimum age of a certificate at renewal, or 1/24 of its lifetime if that is less. Without a
/// minimum, a server that always suggests a time in the past would cause a loop of orders.
const MIN_AGE: Millis = Millis::seconds(3_600);

/// The `suggestedWindow` of RFC 9773. These times come from the ACME server, so they are not
/// shifted when the cluster's clock is corrected.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Wire)]
pub struct RenewalWindow {
    #[wire(1)]
    pub start: Time,
    #[wire(2)]
    pub end: Time,
}

impl RenewalWindow {
    /// Returns when to renew: a time in the window that is the same on every node. The time leaves
    /// the window if it would be too close to the expiry or too soon after issuance.
    pub(super) fn renewal(self, certificate: &Certificate, issued: &IssuedCertificate) -> Time {
        let offset = jitter_within(&certificate.name, issued.begins, self.end.since(self.start));
        let lifetime = issued.earliest_expiry().since(issued.begins);
        let latest = issued.earliest_expiry().minus(Millis(lifetime.0 / 9));
        let earliest = certificate
            .uploaded
            .plus(MIN_AGE.min(Millis(lifetime.0 / 24)));
        self.start.plus(offset).min(latest).max(earliest)
    }
}

/// The time until the next query. `failures` counts temporary errors in a row; `retry_after` is
/// zero if absent.
#[must_use]
pub fn query_interval(failures: u32, retry_after: Millis) -> Millis {
    let interval = match failures {
        0 if retry_after > Millis(0) => retry_after,
        1..=QUICK_RETRIES => Millis(MIN_INTERVAL.0 << (failures - 1)).max(retry_after),
        _ => DEFAULT_INTERVAL.max(retry_after),
    };
    interval.clamp(MIN_INTERVAL, MAX_INTERVAL)
}

impl Certificate {
    /// Returns the current certificate if it was issued by the configured ACME server.
    #[must_use]
    pub fn issued_by_acme(&self) -> Option<&IssuedCertificate> {
        let managed = self.managed.as_deref()?;
        self.issued.as_deref().filter(|_| !managed.needs_reissue)
    }
}
