//! Certificates for single hosts, signed with the cluster's own when a host is first asked for.

use std::collections::HashMap;
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, SystemTime};

use fleet_proto::internal as wire;
use fleet_trust::{AuthorityError, Identity, SelfSignedIssuer};

/// Hosts that are remembered. A wildcard has any number, so that this must have an end; signing anew
/// costs what a handshake costs anyway.
const MAX_HOSTS: usize = 4_096;

/// Signed anew after a third of the life that [`SelfSignedIssuer`] gives.
const RENEW_AFTER: Duration = Duration::from_secs(30 * 86_400);

/// The cluster's own certificate, and those made of it so far.
pub(super) struct SelfSignedIssuer {
    issuer: SelfSignedIssuer,
    /// `None`: for clients that ask for no host, or for one that no environment has.
    issued: Mutex<HashMap<Option<String>, (SystemTime, Identity)>>,
}

impl SelfSignedIssuer {
    pub(super) fn new(
        domain: &str,
        message: &wire::ServedCertificate,
    ) -> Result<Self, AuthorityError> {
        let certificate = message.chain.first().map_or(&[][..], |der| der.as_ref());
        Ok(Self {
            issuer: SelfSignedIssuer::restore(domain, certificate, &message.key)?,
            issued: Mutex::default(),
        })
    }

    /// `None` when none can be made, which is said once for each attempt.
    pub(super) fn identity(&self, host: Option<&str>) -> Option<Identity> {
        self.identity_at(host, SystemTime::now)
    }

    fn identity_at(&self, host: Option<&str>, clock: impl Fn() -> SystemTime) -> Option<Identity> {
        let host = host.map(str::to_owned);
        let mut issued = self.issued.lock().unwrap_or_else(PoisonError::into_inner);
        // After a step of the wall clock, a certificate may have expired or not be valid yet.
        let now = clock();
        if let Some((at, identity)) = issued.get(&host)
            && now.duration_since(*at).is_ok_and(|age| age < RENEW_AFTER)
        {
            return Some(identity.clone());
        }
        // Under the lock: a second handshake for the host waits less than it would sign.
        match self.issuer.identity(host.as_deref(), now) {
            Ok(identity) => {
                if issued.len() >= MAX_HOSTS {
                    issued.clear();
                }
                issued.insert(host, (now, identity.clone()));
                Some(identity)
            }
            Err(error) => {
                tracing::warn!(%error, "no certificate could be made for a host");
                None
            }
        }
    }
}

impl std::fmt::Debug for SelfSignedIssuer {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("OwnHosts")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_certificate_is_signed_again_after_a_clock_step() {
        let now = SystemTime::now();
        let ca = SelfSignedIssuer::generate("shop.test", now).unwrap();
        let hosts = SelfSignedIssuer {
            issuer: SelfSignedIssuer::restore("shop.test", &ca.chain[0], &ca.key).unwrap(),
            issued: Mutex::default(),
        };
        let [first, cached, ahead, corrected] =
            [now, now + RENEW_AFTER / 2, now + RENEW_AFTER, now]
                .map(|time| hosts.identity_at(None, || time).unwrap());
        assert_eq!(cached.certificate(), first.certificate());
        assert_ne!(ahead.certificate(), first.certificate());
        assert_ne!(corrected.certificate(), ahead.certificate());
    }
}
