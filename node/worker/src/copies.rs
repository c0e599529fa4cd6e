//! What this node remembers between the passes of a copy to or from another node. If that is lost,
//! the next pass reads all files again.

use std::{
    collections::HashMap,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use fleet_images::volume::copy::{
    Destination, Source,
    mirror::{MirrorDestination, MirrorSource},
};
use fleet_model::ids::VolumeId;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use crate::error::blocking;

/// After this time without a pass, a copy counts as abandoned, and its temporary files are freed.
const IDLE: Duration = Duration::from_hours(1);

/// The latest pass of each volume, or round of each mirror.
#[derive(Default)]
pub(crate) struct Copies(Mutex<HashMap<VolumeId, Turn>>);

#[derive(Default)]
pub(crate) struct Sides {
    pub(crate) source: Source,
    pub(crate) destination: Destination,
    pub(crate) mirror_source: MirrorSource,
    pub(crate) mirror_destination: MirrorDestination,
}

/// The right of one pass to use the state of a copy.
#[derive(Clone, Default)]
pub(crate) struct Turn {
    /// Cancelled by the next pass, and when the volume is deleted.
    pub(crate) replaced: CancellationToken,
    sides: Arc<Mutex<Sides>>,
}

impl Turn {
    /// Blocks until the previous pass has ended.
    pub(crate) fn sides(&self) -> MutexGuard<'_, Sides> {
        self.sides.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Copies {
    /// Cancels the previous pass of the volume. It may be that of a former leader.
    pub(crate) fn begin(&self, id: VolumeId) -> Turn {
        let mut all = self.lock();
        let turn = all.entry(id).or_default();
        std::mem::take(&mut turn.replaced).cancel();
        turn.clone()
    }

    /// Forgets the copy unless another pass begins: at once if it is complete, and otherwise later.
    pub(crate) async fn end(&self, id: VolumeId, turn: Turn, is_complete: bool) {
        if !is_complete {
            drop(timeout(IDLE, turn.replaced.cancelled()).await);
        }
        let mut all = self.lock();
        if !turn.replaced.is_cancelled() {
            all.remove(&id);
        }
    }

    /// Cancels the copy of a volume, and waits until it no longer uses the files.
    pub(crate) async fn cancel(&self, id: VolumeId) {
        let turn = self.begin(id);
        let waiting = turn.clone();
        blocking(move || drop(waiting.sides())).await;
        self.end(id, turn, true).await;
    }

    fn lock(&self) -> MutexGuard<'_, HashMap<VolumeId, Turn>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
