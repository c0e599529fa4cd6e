//! Issues a certificate from the cluster's CA when a host is first requested.
//!
//! The CA's own certificate is self-signed, which gives these certificates their name.

use std::collections::HashMap;
use std::sync::Mutex;
use std::time::{Duration, SystemTime};

use fleet_proto::internal as wire;
use fleet_trust::{AuthorityError, Identity, SelfSignedIssuer};

use crate::lock;

/// Bounds the cache, because a wildcard matches any number of hosts. Signing again costs about as
/// much as a handshake.
const MAX_HOSTS: usize = 4_096;

/// A certificate is issued again after a third of its lifetime.
const RENEW_AFTER: Duration = Duration::from_secs(30 * 86_400);

/// The cluster's CA, and the certificates that it has issued.
pub(super) struct SelfSignedCache {
    issuer: SelfSignedIssuer,
    /// The key `None` is for clients that send no server name, or an unknown one.
    issued: Mutex<HashMap<Option<String>, (SystemTime, Identity)>>,
}

impl SelfSignedCache {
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

    /// Returns a certificate for `host`. If signing fails, logs the error and returns `None`.
    pub(super) fn identity(&self, host: Option<&str>) -> Option<Identity> {
        self.identity_at(host, SystemTime::now)
    }

    fn identity_at(&self, host: Option<&str>, clock: impl Fn() -> SystemTime) -> Option<Identity> {
        let host = host.map(str::to_owned);
        let mut issued = lock(&self.issued);
        // A cached certificate is reused only if its age is between zero and `RENEW_AFTER`, because
        // the wall clock can jump in either direction.
        let now = clock();
        if let Some((at, identity)) = issued.get(&host)
            && now.duration_since(*at).is_ok_and(|age| age < RENEW_AFTER)
        {
            return Some(identity.clone());
        }
        // Keep the lock while signing: a concurrent handshake for the same host then waits and
        // reuses the result.
        match self.issuer.identity(host.as_deref(), now) {
            Ok(identity) => {
                if issued.len() >= MAX_HOSTS {
                    issued.clear();
                }
                issued.insert(host, (now, identity.clone()));
                Some(identity)
            }
            Err(error) => {
                tracing::warn!(%error, "failed to issue a self-signed certificate");
                None
            }
        }
    }
}

impl std::fmt::Debug for SelfSignedCache {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("SelfSignedCache")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_certificate_is_signed_again_after_a_clock_step() {
        let now = SystemTime::now();
        let ca = SelfSignedIssuer::generate("shop.test", now).unwrap();
        let hosts = SelfSignedCache {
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
