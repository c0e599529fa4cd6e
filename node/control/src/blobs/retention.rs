//! Deletes expired builds (on the leader), and the objects in the blob store that belonged to
//! deleted builds or to deleted snapshots of app data (on every control node). [`Retention`]
//! decides which builds have expired.

use std::{
    collections::BTreeSet,
    sync::Arc,
    time::{Duration, SystemTime},
};

use fleet_blobs::receive::blocking;
use fleet_model::{
    Command, State,
    ids::Digest,
    rules::{copies, retention::Retention},
};
use tokio::time::sleep;

use crate::context::{
    Context,
    periodic::{RETRY_DELAY, paced},
};

/// The shortest time between two cleanups. Each cleanup reads all builds and releases.
const MIN_INTERVAL: Duration = Duration::from_millis(100);

/// An object that was uploaded or looked up this recently is kept, because a new build may be about
/// to use it.
const GRACE_PERIOD: Duration = Duration::from_secs(120);

pub(crate) async fn run(context: Arc<Context>) {
    let mut states = context.state.clone();
    let mut retention = Retention::default();
    // Objects that builds or snapshots refer to, and formerly referenced ones that this node still
    // has. `crate::blobs::copies` deletes other unused objects.
    let mut objects = BTreeSet::new();
    loop {
        let state = context.local_state();
        let (needs_cleanup, pause) = paced(MIN_INTERVAL, || {
            let referenced = copies::referenced(&state);
            objects.retain(|digest| referenced.contains(digest) || context.blobs.has(digest));
            let needs_cleanup =
                !retention.expired(&state).is_empty() || !objects.is_subset(&referenced);
            objects.extend(referenced);
            needs_cleanup
        });
        // Use a quorum read, because a node that is behind would delete objects that newer builds
        // use.
        if needs_cleanup && let Ok(confirmed) = context.quorum_read().await {
            delete_builds(&context, &confirmed, &mut retention).await;
            delete_objects(&context, &objects - &copies::referenced(&confirmed)).await;
        }
        sleep(pause).await;
        let changed = |new: &State| {
            !new.builds.ptr_eq(&state.builds)
                || !new.releases.ptr_eq(&state.releases)
                || !new.snapshots.ptr_eq(&state.snapshots)
        };
        tokio::select! {
            new = states.wait_for(changed) => if new.is_err() { return },
            () = sleep(RETRY_DELAY), if needs_cleanup => {}
        }
    }
}

async fn delete_builds(context: &Context, state: &State, retention: &mut Retention) {
    if !context.is_leader() {
        return;
    }
    for build in retention.expired(state) {
        let command = Command::DestroyBuild {
            app: build.app.clone(),
            reference: build.id.to_string(),
        };
        if let Err(error) = context.propose(&command).await {
            tracing::warn!(%error, build = %build.id, "could not delete an expired build");
            return;
        }
    }
}

async fn delete_objects(context: &Context, unused: BTreeSet<Digest>) {
    for digest in unused {
        let store = context.blobs.clone();
        let removed =
            blocking(move || store.remove_if_older_than(&digest, GRACE_PERIOD, SystemTime::now()));
        if let Err(error) = removed.await {
            tracing::warn!(%error, "could not remove an object of a deleted build or snapshot");
        }
    }
}
