//! How long a tunnel may last.
//!
//! A WebSocket has no end of its own, so it would keep a client at a release that was replaced for
//! as long as that runs. It lasts while its host leads to its frontend, and the drain time of its
//! service longer. Routes that change otherwise, and back within that time, leave it alone: only
//! the tunnels of an environment look, and only when its routes change. A host that a wildcard leads
//! there may be given to another environment without that: its tunnels also look now and then.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::Instant;

use crate::lifecycle::{Phase, reached};
use crate::route::router::Router;
use crate::route::upstream::{Connections, UpstreamId};

/// Between two looks at a host that may have been taken from its wildcard.
const MIN_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// What a tunnel's end depends on.
#[derive(Debug)]
pub(crate) struct TunnelLifetime<C> {
    pub(crate) router: Arc<Router<C>>,
    pub(crate) phase: watch::Receiver<Phase>,
    /// As the table spells it.
    pub(crate) host: String,
    pub(crate) upstream: UpstreamId,
    pub(crate) drain: Duration,
}

impl<C: Connections> TunnelLifetime<C> {
    /// Returns when the tunnel is to be ended.
    pub(crate) async fn expired(mut self) {
        let mut phase = self.phase.clone();
        tokio::select! {
            () = reached(&mut phase, Phase::ClosingTunnels) => {}
            () = self.routed_elsewhere() => {}
        }
    }

    /// Returns when the host has led elsewhere for the drain time.
    async fn routed_elsewhere(&mut self) {
        let mut since = None;
        loop {
            // Before the look: a table that comes after it is not missed.
            let mut tables = self.router.changes();
            let resolution = self.router.resolve(&self.host, self.upstream);
            since = match resolution.includes_upstream {
                true => None,
                false => since.or_else(|| Some(Instant::now())),
            };
            let changed = async move {
                match &resolution.revision {
                    Some(revision) => {
                        // Who listens for tables is counted as a request that waits for one.
                        drop(tables);
                        revision.replaced().await;
                    }
                    // The sender lives as long as the process.
                    None => drop(tables.changed().await),
                }
            };
            let next_check = match since {
                Some(since) => since + self.drain,
                None if resolution.exact_match => {
                    changed.await;
                    continue;
                }
                None => Instant::now() + self.drain.max(MIN_CHECK_INTERVAL),
            };
            let unchanged = tokio::time::timeout_at(next_check, changed).await.is_err();
            // Whoever has the host now may have given it back without a change of its own.
            let still_routed = || {
                self.router
                    .resolve(&self.host, self.upstream)
                    .includes_upstream
            };
            if unchanged && since.is_some() && !still_routed() {
                return;
            }
        }
    }
}
