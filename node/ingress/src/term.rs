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

use super::lifecycle::{Phase, reached};
use super::routes::Routes;
use super::slot::{Connections, FrontendId};

/// Between two looks at a host that may have been taken from its wildcard.
const SHORTEST_LOOK: Duration = Duration::from_secs(1);

/// What a tunnel's end depends on.
#[derive(Debug)]
pub(super) struct Term<C> {
    pub(super) routes: Arc<Routes<C>>,
    pub(super) phase: watch::Receiver<Phase>,
    /// As the table spells it.
    pub(super) host: String,
    pub(super) frontend: FrontendId,
    pub(super) drain: Duration,
}

impl<C: Connections> Term<C> {
    /// Returns when the tunnel is to be ended.
    pub(super) async fn over(mut self) {
        let mut phase = self.phase.clone();
        tokio::select! {
            () = reached(&mut phase, Phase::Ending) => {}
            () = self.left_behind() => {}
        }
    }

    /// Returns when the host has led elsewhere for the drain time.
    async fn left_behind(&mut self) {
        let mut since = None;
        loop {
            // Before the look: a table that comes after it is not missed.
            let mut tables = self.routes.changes();
            let lead = self.routes.leads(&self.host, self.frontend);
            since = match lead.here {
                true => None,
                false => since.or_else(|| Some(Instant::now())),
            };
            let changed = async move {
                match &lead.version {
                    Some(version) => {
                        // Who listens for tables is counted as a request that waits for one.
                        drop(tables);
                        version.replaced().await;
                    }
                    // The sender lives as long as the process.
                    None => drop(tables.changed().await),
                }
            };
            let look_again = match since {
                Some(since) => since + self.drain,
                None if lead.by_name => {
                    changed.await;
                    continue;
                }
                None => Instant::now() + self.drain.max(SHORTEST_LOOK),
            };
            let unchanged = tokio::time::timeout_at(look_again, changed).await.is_err();
            // Whoever has the host now may have given it back without a change of its own.
            let leads = || self.routes.leads(&self.host, self.frontend).here;
            if unchanged && since.is_some() && !leads() {
                return;
            }
        }
    }
}
