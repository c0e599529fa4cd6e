//! When a certificate is renewed, and for which hosts.

use std::collections::BTreeSet;

use super::{AcmeState, MAX_NAMES, jitter_within};
use crate::{
    Time,
    time::Millis,
    traffic::certificate::{Certificate, IssuedCertificate},
};

/// Returns when a certificate is renewed: after two thirds of its lifetime, plus a jitter of up to
/// 1/24 of the lifetime. It is not renewed before half of the time from `stored` to its expiry has
/// passed; otherwise one that arrives old would be ordered again immediately. `name`, the
/// certificate's name, seeds the jitter.
#[must_use]
pub fn renewal(name: &str, issued: &IssuedCertificate, stored: Time) -> Time {
    let ends = issued.earliest_expiry();
    let lifetime = ends.since(issued.begins);
    let two_thirds = Millis(lifetime.0 / 3 * 2);
    let jitter = jitter_within(name, issued.begins, Millis(lifetime.0 / 24));
    let regular = issued.begins.plus(two_thirds).plus(jitter);
    regular.max(stored.plus(Millis(ends.since(stored).0 / 2)))
}

/// Returns as many of `names` as fit in one certificate. Hosts that are already covered come first,
/// so that a new host never displaces one.
pub(crate) fn names_that_fit(
    names: BTreeSet<&String>,
    issued: Option<&IssuedCertificate>,
) -> BTreeSet<String> {
    let is_covered = |name: &&String| issued.is_some_and(|issued| issued.covers(name));
    let (old, new): (Vec<_>, Vec<_>) = names.into_iter().partition(is_covered);
    let all = old.into_iter().chain(new);
    all.take(MAX_NAMES).cloned().collect()
}

impl AcmeState {
    /// Returns when the current certificate must be replaced.
    pub(crate) fn replace_at(&self, certificate: &Certificate, issued: &IssuedCertificate) -> Time {
        match (self.needs_reissue, self.renewal_window) {
            // The earliest possible time, so the replacement is due now.
            (true, _) => Time::default(),
            // The ACME server has suggested when to renew.
            (false, Some(window)) => window.renewal(certificate, issued),
            (false, None) => renewal(&certificate.name, issued, certificate.uploaded),
        }
    }
}
