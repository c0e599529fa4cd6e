//! Fences and pauses the processes that use the sources of mirrors.

use std::{
    io,
    time::{Duration, Instant},
};

use fleet_images::volume::copy::mirror::Users;
use fleet_local::clock::BootTime;
use fleet_supervisor::Frozen;
use tokio::{runtime::Handle, sync::MutexGuard};

use super::Runtime;
use crate::error::RuntimeError;

/// Those that are already frozen wait for the others.
const FREEZE_TIMEOUT: Duration = Duration::from_millis(500);

/// The claims whose processes run under the singleton lease.
#[derive(Default)]
pub(crate) struct Fences {
    pub(crate) wanted: Vec<String>,
    /// What the supervisor has, once that is known.
    sent: Option<Vec<String>>,
}

impl Fences {
    pub(crate) fn needs_renewal(&self) -> bool {
        !self.wanted.is_empty() || self.sent.as_ref() != Some(&self.wanted)
    }
}

impl Runtime {
    /// Extends the time until which singletons and the users of fenced volumes may run on this node.
    pub(crate) async fn renew_lease(&self, until: BootTime) -> Result<(), RuntimeError> {
        let fenced = self.fences.borrow().wanted.clone();
        self.supervisor.renew_lease(until, fenced.clone()).await?;
        self.fences.send_modify(|it| it.sent = Some(fenced));
        Ok(())
    }

    /// Fails unless the claims are fenced.
    pub(crate) async fn fenced_users(
        &self,
        claims: Vec<String>,
    ) -> Result<Vec<u32>, fleet_supervisor::Error> {
        self.supervisor.fenced_users(claims).await
    }

    /// The methods of the result block.
    pub(crate) fn users(&self, claims: Vec<String>) -> impl Users {
        Claimants {
            runtime: self,
            claims,
            frozen: None,
        }
    }
}

struct Claimants<'a> {
    runtime: &'a Runtime,
    claims: Vec<String>,
    frozen: Option<(Frozen, MutexGuard<'a, ()>)>,
}

impl Users for Claimants<'_> {
    /// A round thereby succeeds only once the users are fenced.
    fn pids(&mut self) -> io::Result<Vec<u32>> {
        let pids = self.runtime.fenced_users(self.claims.clone());
        Handle::current().block_on(pids).map_err(io::Error::other)
    }

    fn freeze(&mut self) -> io::Result<Instant> {
        let (turn, start) = (self.runtime.freezing.blocking_lock(), Instant::now());
        let frozen = (self.runtime.supervisor).freeze_briefly(self.claims.clone(), FREEZE_TIMEOUT);
        let frozen = Handle::current().block_on(frozen);
        self.frozen = Some((frozen.map_err(io::Error::other)?, turn));
        Ok(start)
    }

    fn thaw(&mut self) -> io::Result<()> {
        let (frozen, _turn) = self.frozen.take().ok_or(io::ErrorKind::NotConnected)?;
        Handle::current()
            .block_on(frozen.thaw())
            .map_err(io::Error::other)
    }
}
