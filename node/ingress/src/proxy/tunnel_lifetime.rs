//! Decides when a tunnel must be closed: an upgraded connection such as a WebSocket, or a
//! connection to a balancer (a public TCP or UDP port).
//!
//! A WebSocket has no natural end, so it could keep a client on a replaced release indefinitely. It
//! is closed when its host has not been routed to its upstream for the service's drain time. If the
//! routes change back within that time, it stays open.
//!
//! A tunnel looks its host up again when the routes of the host's environment change, which
//! replaces their revision. If its host matched a wildcard, it also checks periodically, because
//! another environment can take over the host.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::Instant;

use crate::lifecycle::{Phase, reached};
use crate::route::router::{Destination, Router};
use crate::route::upstream::{Connections, UpstreamId};

/// The shortest interval between two checks of a host that matched a wildcard.
const MIN_CHECK_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub(crate) struct TunnelLifetime<C> {
    pub(crate) router: Arc<Router<C>>,
    pub(crate) phase: watch::Receiver<Phase>,
    /// The phase of the ingress's shutdown in which the tunnel is closed.
    pub(crate) closing_phase: Phase,
    pub(crate) destination: Destination,
    pub(crate) upstream: UpstreamId,
    pub(crate) drain_timeout: Duration,
}

impl<C: Connections> TunnelLifetime<C> {
    /// Waits until the tunnel must be closed.
    pub(crate) async fn expired(mut self) {
        let mut phase = self.phase.clone();
        tokio::select! {
            () = reached(&mut phase, self.closing_phase) => {}
            () = self.routed_elsewhere() => {}
        }
    }

    /// Waits until the host has been routed elsewhere for the drain time.
    async fn routed_elsewhere(&mut self) {
        let mut unrouted_since = None;
        loop {
            // Subscribe before the lookup, so that no later route table is missed.
            let mut tables = self.router.changes();
            let resolution = self.router.resolve(&self.destination, self.upstream);
            unrouted_since = match resolution.includes_upstream {
                true => None,
                false => unrouted_since.or_else(|| Some(Instant::now())),
            };
            let changed = async move {
                match &resolution.revision {
                    Some(revision) => {
                        // Unsubscribe, because the metrics count each subscriber as a request that
                        // waits for a route table.
                        drop(tables);
                        revision.wait_until_superseded().await;
                    }
                    // The sender lives as long as the process.
                    None => drop(tables.changed().await),
                }
            };
            let next_check = match unrouted_since {
                Some(unrouted_since) => unrouted_since + self.drain_timeout,
                None if resolution.exact_match => {
                    changed.await;
                    continue;
                }
                None => Instant::now() + self.drain_timeout.max(MIN_CHECK_INTERVAL),
            };
            let unchanged = tokio::time::timeout_at(next_check, changed).await.is_err();
            // Look the host up again. Another environment may have dropped the host, so that the
            // wildcard matches it again, and that does not change the routes that are watched here.
            let still_routed = || {
                self.router
                    .resolve(&self.destination, self.upstream)
                    .includes_upstream
            };
            if unchanged && unrouted_since.is_some() && !still_routed() {
                return;
            }
        }
    }
}
