//! The agent's periodic call to the control plane. It reports the address of the node and keeps its
//! certificate, the certificate authorities that it trusts and the addresses of the control nodes
//! current.

mod renewal;

use std::time::{Duration, Instant, SystemTime};

use fleet_model::cluster::node::Role;
use fleet_proto::internal as wire;
use fleet_proto::internal::membership_client::MembershipClient;
use fleet_trust::{ExpectedPeer, Fingerprint};
use tokio::sync::watch;
use tonic::Code;
use tonic::transport::Endpoint;

use self::renewal::{RenewError, renew, renew_expired};
use crate::config::{Node, Peers};

/// The interval between calls. A rotation of the certificate authority takes a few intervals.
const INTERVAL: Duration = Duration::from_secs(5);
/// Each call costs a handshake, so the interval grows with the cluster.
const INTERVAL_PER_NODE: Duration = Duration::from_secs(1);
/// The monitor of a new control node waits this long for the first report of an agent.
const MAX_INTERVAL: Duration = Duration::from_secs(120);

/// The pause after a failure. Each further failure lengthens the pause by this amount, up to
/// [`INTERVAL`].
const RETRY_DELAY: Duration = Duration::from_millis(500);

const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
const CALL_TIMEOUT: Duration = Duration::from_secs(10);

/// The minimum time between scheduled renewals. If clocks differ by weeks, a new certificate would
/// otherwise be renewed again at once.
const MIN_RENEWAL_INTERVAL: Duration = Duration::from_secs(3600);

/// A certificate is renewed at a random point in this part of its lifetime, so that nodes that
/// joined together do not all renew at once.
const RENEWAL_WINDOW: std::ops::Range<f64> = 0.5..0.8;

struct ClusterSync<'a> {
    node: &'a Node,
    refusal_reason: &'a watch::Sender<Option<String>>,
    /// A value in [`RENEWAL_WINDOW`].
    renewal_point: f64,
    last_renewal: Option<Instant>,
    /// The cluster has not stored this node's address yet.
    address_pending: bool,
}

/// Runs until dropped. `refusal_reason` holds why the cluster rejects this node, if it does. This
/// function sets it if the cluster refuses to renew an expired certificate. The worker sets it too.
pub async fn sync_with_cluster(node: &Node, refusal_reason: &watch::Sender<Option<String>>) {
    let mut sync = ClusterSync {
        node,
        refusal_reason,
        renewal_point: rand::random_range(RENEWAL_WINDOW),
        last_renewal: None,
        address_pending: true,
    };
    let mut last_logged_error = String::new();
    let mut retry = Duration::ZERO;
    loop {
        let result = sync.sync().await;
        let done = result.is_ok() && !sync.address_pending;
        match result {
            Ok(()) => last_logged_error.clear(),
            // An unavailable control plane is reported elsewhere, and the certificate remains valid
            // for weeks.
            Err(error) if error.code() == Code::Unavailable && !sync.is_renewal_due() => {}
            Err(error) => {
                let error = format!("{:#}", anyhow::Error::from(error));
                if last_logged_error != error {
                    tracing::warn!(error, "could not check or renew the node certificate");
                    last_logged_error = error;
                }
            }
        }
        retry = if done {
            Duration::ZERO
        } else {
            INTERVAL.min(retry + RETRY_DELAY)
        };
        let interval = node
            .trust
            .connections()
            .scaled(INTERVAL_PER_NODE)
            .clamp(INTERVAL, MAX_INTERVAL);
        tokio::time::sleep(if done {
            interval
        } else {
            retry + (interval - INTERVAL) / 10
        })
        .await;
    }
}

impl ClusterSync<'_> {
    /// Tries one control node after the other.
    async fn sync(&mut self) -> Result<(), RenewError> {
        let mut result = Ok(());
        for address in self.node.control_addresses() {
            match self.sync_with(address.uri()).await {
                Ok(()) => return Ok(()),
                // Keep the earlier error, because a failed connection is the least informative one.
                Err(RenewError::Connect(_)) if result.is_err() => {}
                Err(error) => result = Err(error),
            }
        }
        result
    }

    async fn sync_with(&mut self, uri: String) -> Result<(), RenewError> {
        let control = Endpoint::from_shared(uri)?
            .connect_timeout(CONNECT_TIMEOUT)
            .timeout(CALL_TIMEOUT);
        let Err(error) = self.report(&control).await else {
            return Ok(());
        };
        if matches!(error, RenewError::Connect(_)) && self.node.trust.is_valid(SystemTime::now()) {
            return Err(error);
        }
        // With TLS 1.3, a rejected certificate looks like any broken connection, and the local
        // clock may be wrong. So the control node decides whether the certificate has expired.
        let Err(refusal) = renew_expired(self.node, &control).await else {
            self.refusal_reason.send_replace(None);
            return self.report(&control).await;
        };
        match refusal.code() {
            // The certificate is still valid, so the report failed for another reason.
            Code::FailedPrecondition => Err(error),
            Code::PermissionDenied => {
                self.refusal_reason.send_replace(Some(refusal.to_string()));
                Err(refusal)
            }
            _ => Err(refusal),
        }
    }

    async fn report(&mut self, control: &Endpoint) -> Result<(), RenewError> {
        let node = self.node;
        let credentials = node.trust.credentials();
        let trusted = credentials.authorities().iter().map(Fingerprint::of);
        let mut request = wire::TrustRequest {
            // The fingerprints of the authorities that this node trusts.
            believes: trusted.map(|fingerprint| fingerprint.to_string()).collect(),
            address: String::new(),
        };
        // Stop reporting the address while the cluster rejects this node. It may be a copy of
        // another node (it runs on a copy of that node's data directory), and would otherwise keep
        // overwriting the address of the original. An ingress-only node never learns that it is a
        // copy, so it reports only until its address is stored.
        let roles = &node.settings.roles;
        let reports_repeatedly = roles.has(Role::Control) || roles.has(Role::Worker);
        if (self.address_pending || reports_repeatedly) && self.refusal_reason.borrow().is_none() {
            request.address = node.settings.advertise.to_string();
        }
        let mut client =
            MembershipClient::new(node.trust.connect(control, ExpectedPeer::Control).await?);
        let response = client.trust(request).await?.into_inner();
        self.address_pending = response.address_pending;
        node.trust
            .connections()
            .set_cluster_size(response.cluster_size);
        Peers::update(&node.paths(), &response.control_addresses);
        node.trust
            .update_authorities(&node.paths(), &response.authorities)?;
        let recent = |at: Instant| at.elapsed() < MIN_RENEWAL_INTERVAL;
        if response.renew || self.is_renewal_due() && !self.last_renewal.is_some_and(recent) {
            renew(node, &mut client).await?;
            self.last_renewal = Some(Instant::now());
        }
        Ok(())
    }

    fn is_renewal_due(&self) -> bool {
        let (begins, expires) = self.node.trust.validity();
        SystemTime::now() >= renewal_time(begins, expires, self.renewal_point)
    }
}

/// Returns the time at which the fraction `part` of the lifetime has passed.
fn renewal_time(begins: SystemTime, expires: SystemTime, part: f64) -> SystemTime {
    let lifetime = expires.duration_since(begins).unwrap_or_default();
    begins + lifetime.mul_f64(part)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_certificate_is_renewed_long_before_its_end() {
        let (begins, day) = (SystemTime::UNIX_EPOCH, Duration::from_secs(86_400));
        let at = |part| renewal_time(begins, begins + 90 * day, part);
        assert_eq!(at(RENEWAL_WINDOW.start), begins + 45 * day);
        assert_eq!(at(RENEWAL_WINDOW.end), begins + 72 * day);
        // The clock was set back while the certificate was issued.
        assert_eq!(renewal_time(begins + day, begins, 0.5), begins + day);
    }
}
