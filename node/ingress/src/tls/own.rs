//! Certificates for single hosts, signed with the cluster's own when a host is first asked for.

use std::collections::HashMap;
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, SystemTime};

use fleet_proto::internal as wire;
use fleet_trust::{AuthorityError, Identity, OwnIssuer};

/// Hosts that are remembered. A wildcard has any number, so that this must have an end; signing anew
/// costs what a handshake costs anyway.
const MOST_HOSTS: usize = 4_096;

/// Signed anew after a third of the life that [`OwnIssuer`] gives.
const KEPT: Duration = Duration::from_secs(30 * 86_400);

/// The cluster's own certificate, and those made of it so far.
pub(super) struct OwnHosts {
    issuer: OwnIssuer,
    /// `None`: for clients that ask for no host, or for one that no environment has.
    made: Mutex<HashMap<Option<String>, (SystemTime, Identity)>>,
}

impl OwnHosts {
    pub(super) fn new(
        domain: &str,
        wire: &wire::ServedCertificate,
    ) -> Result<Self, AuthorityError> {
        let certificate = wire.chain.first().map_or(&[][..], |der| der.as_ref());
        Ok(Self {
            issuer: OwnIssuer::restore(domain, certificate, &wire.key)?,
            made: Mutex::default(),
        })
    }

    /// `None` when none can be made, which is said once for each attempt.
    pub(super) fn identity(&self, host: Option<&str>) -> Option<Identity> {
        self.identity_at(host, SystemTime::now)
    }

    fn identity_at(&self, host: Option<&str>, clock: impl Fn() -> SystemTime) -> Option<Identity> {
        let host = host.map(str::to_owned);
        let mut made = self.made.lock().unwrap_or_else(PoisonError::into_inner);
        // After a step of the wall clock, a certificate may have expired or not be valid yet.
        let now = clock();
        if let Some((at, identity)) = made.get(&host)
            && now.duration_since(*at).is_ok_and(|age| age < KEPT)
        {
            return Some(identity.clone());
        }
        // Under the lock: a second handshake for the host waits less than it would sign.
        match self.issuer.identity(host.as_deref(), now) {
            Ok(identity) => {
                if made.len() >= MOST_HOSTS {
                    made.clear();
                }
                made.insert(host, (now, identity.clone()));
                Some(identity)
            }
            Err(error) => {
                tracing::warn!(%error, "no certificate could be made for a host");
                None
            }
        }
    }
}

impl std::fmt::Debug for OwnHosts {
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
        let own = OwnIssuer::found("shop.test", now).unwrap();
        let hosts = OwnHosts {
            issuer: OwnIssuer::restore("shop.test", &own.chain[0], &own.key).unwrap(),
            made: Mutex::default(),
        };
        let [first, cached, ahead, corrected] = [now, now + KEPT / 2, now + KEPT, now]
            .map(|time| hosts.identity_at(None, || time).unwrap());
        assert_eq!(cached.certificate(), first.certificate());
        assert_ne!(ahead.certificate(), first.certificate());
        assert_ne!(corrected.certificate(), ahead.certificate());
    }
}
