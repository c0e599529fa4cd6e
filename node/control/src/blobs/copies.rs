//! Replicates the blob store, whose objects (artefacts) are data snapshots and the files of builds.
//! This module fetches the copies that this node must store, replaces lost ones, and deletes
//! unreferenced objects.

use std::{
    collections::BTreeSet,
    sync::Arc,
    time::{Duration, SystemTime},
};

use fleet_model::{
    Command, State,
    cluster::node::{Node, Role},
    ids::{Digest, NodeId},
    rules::copies::{self, MissingCopies},
};
use fleet_proto::internal::{HasRequest, blobs_client::BlobsClient};
use fleet_trust::ExpectedPeer;

use crate::context::{Context, forward, periodic::RETRY_DELAY};

/// The delay before a failed fetch is repeated.
const FETCH_RETRY_DELAY: Duration = Duration::from_secs(1);
/// How often the store is compared with the state, starting at startup. This needs a timer, because
/// neither an unused upload nor a damaged copy changes the state.
const COMPARE_INTERVAL: Duration = Duration::from_secs(600);
/// An unreferenced upload younger than this is kept, because a build may still be created from it.
const UPLOAD_GRACE_PERIOD: Duration = Duration::from_secs(3600);

/// Snapshots have a queue of their own, so that a deploy never waits for the copy of a large one.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Queue {
    Builds,
    Snapshots,
}

impl Queue {
    fn has(self, state: &State, digest: &Digest) -> bool {
        copies::of_snapshots(state).any(|blob| blob.digest == *digest) == (self == Self::Snapshots)
    }
}

pub(crate) async fn run(context: Arc<Context>) {
    tokio::join!(
        serve(Queue::Builds, context.clone()),
        serve(Queue::Snapshots, context),
    );
}

async fn serve(queue: Queue, context: Arc<Context>) {
    let mut state = context.state.clone();
    let mut compare = tokio::time::interval(COMPARE_INTERVAL);
    let mut missing_copies = MissingCopies::default();
    let mut lost = Vec::new();
    loop {
        let current = state.borrow_and_update().clone();
        let full_disks = context.monitor.full_disks(&current);
        let mut to_fetch =
            missing_copies.blobs_to_fetch(&current, context.id(), &full_disks, context.now());
        to_fetch.retain(|digest| queue.has(&current, digest));
        // Also poll while another node lacks a copy, because that copy can be reassigned to this
        // node.
        let missing = fetch_all(&context, &current, to_fetch).await || !missing_copies.is_empty();
        // Replace lost copies one at a time, so that the copies of new builds are not delayed.
        if let Some(digest) = lost.pop() {
            replace(&context, &current, &digest).await;
            continue;
        }
        let is_relevant = |new: &State| {
            !(new.builds.ptr_eq(&current.builds)
                && new.snapshots.ptr_eq(&current.snapshots)
                && new.nodes.ptr_eq(&current.nodes))
        };
        tokio::select! {
            has_ended = async { state.wait_for(is_relevant).await.is_err() } => if has_ended { return },
            () = tokio::time::sleep(FETCH_RETRY_DELAY), if missing => {}
            _ = compare.tick() => match self::compare(&context, queue).await {
                Some(found) => lost = found,
                None => compare.reset_after(RETRY_DELAY),
            },
        }
    }
}

/// Fetches and records the copies of `digests`. Returns whether any is still missing.
async fn fetch_all(context: &Context, state: &State, digests: BTreeSet<Digest>) -> bool {
    let mut missing = false;
    for digest in digests {
        match fetch(context, state, &digest).await {
            Ok(()) => {
                let command = Command::RecordCopy {
                    digest: digest.clone(),
                    node: context.id(),
                };
                if let Err(error) = context.propose(&command).await {
                    tracing::warn!(%error, %digest, "a copy could not be reported");
                    missing = true;
                }
            }
            Err(error) => {
                tracing::warn!(%error, %digest, "an artefact could not be copied yet");
                missing = true;
            }
        }
    }
    missing
}

/// Ensures that this node has a verified copy.
pub(crate) async fn fetch(
    context: &Context,
    state: &State,
    digest: &Digest,
) -> Result<(), CopyError> {
    let known = copies::size_and_replicas(state, digest);
    let others = state
        .nodes_with(Role::Control)
        .filter(|node| node.id != context.id());
    // Recorded replicas first, then the other nodes, whose copy may not be in the log yet.
    let is_replica = |node: &&Node| known.is_some_and(|(_, replicas)| replicas.contains(&node.id));
    let (replicas, rest): (Vec<_>, Vec<_>) = others.partition(is_replica);
    let addresses: Vec<String> = replicas
        .iter()
        .chain(&rest)
        .map(|node| node.address.clone())
        .collect();
    let size = match known {
        Some((size, _)) => size,
        None => size_at(context, &addresses, digest).await?,
    };
    let object = fleet_blobs::Object {
        digest: digest.clone(),
        size,
    };
    let client = fleet_blobs::Client::new(context.node.trust.clone());
    client.fetch(&object, &addresses, &context.blobs).await?;
    Ok(())
}

/// Returns the image layers that a new build does not need to upload.
pub(crate) fn available_layers<'a>(context: &Context, state: &'a State) -> BTreeSet<&'a Digest> {
    copies::available_layers(state, context.id(), |digest| context.blobs.has(digest))
}

/// Queries other nodes for the size of an object that no build refers to yet.
async fn size_at(
    context: &Context,
    addresses: &[String],
    digest: &Digest,
) -> Result<u64, CopyError> {
    for address in addresses {
        let Ok(peer) = forward::connect(context, address, ExpectedPeer::Control).await else {
            continue;
        };
        let request = HasRequest {
            digests: vec![digest.to_string()],
        };
        let response = BlobsClient::new(peer).has(request).await;
        let stored = response
            .ok()
            // `held` lists the requested objects that the node has.
            .and_then(|response| response.into_inner().held.pop());
        if let Some(stored) = stored {
            return Ok(stored.size);
        }
    }
    Err(CopyError::NotFound)
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum CopyError {
    #[error("no reachable control node has it")]
    NotFound,
    #[error(transparent)]
    Fetch(#[from] fleet_blobs::client::Error),
}

/// Returns the objects of `queue` that this node has lost, or `None` without a quorum. For
/// `Queue::Builds`, it also deletes unreferenced objects and records found ones. It needs a quorum
/// read, because a partitioned node would delete the objects of newer builds.
async fn compare(context: &Context, queue: Queue) -> Option<Vec<Digest>> {
    let state = context.quorum_read().await.ok()?;
    if queue == Queue::Builds {
        collect(context, &state).await;
        // A machine that has joined again may have the last copies.
        for digest in copies::without_replica(&state) {
            if context.blobs.has(&digest) {
                let node = context.id();
                context
                    .propose(&Command::RecordCopy { digest, node })
                    .await
                    .ok()?;
            }
        }
    }
    let mut lost = lost(&context.blobs, &state, context.id());
    lost.retain(|digest| queue.has(&state, digest));
    Some(lost)
}

async fn replace(context: &Context, state: &State, digest: &Digest) {
    match fetch(context, state, digest).await {
        Ok(()) => tracing::info!(%digest, "a lost copy of an artefact was replaced"),
        Err(error) => {
            tracing::error!(%error, %digest, "a lost copy of an artefact could not be replaced");
        }
    }
}

/// Returns the objects that the state records for this node but that are damaged or deleted.
fn lost(store: &fleet_blobs::Store, state: &State, node: NodeId) -> Vec<Digest> {
    let stored = copies::stored_on(state, node).into_iter();
    stored.filter(|digest| !store.has(digest)).collect()
}

async fn collect(context: &Context, state: &State) {
    let referenced = copies::referenced(state);
    let store = context.blobs.clone();
    let collected = tokio::task::spawn_blocking(move || {
        store.collect_garbage(&referenced, UPLOAD_GRACE_PERIOD, SystemTime::now())
    })
    .await;
    match collected {
        Ok(Ok(collected)) => tracing::debug!(?collected, "artefacts collected"),
        Ok(Err(error)) => tracing::warn!(%error, "artefacts could not be collected"),
        Err(error) => tracing::error!(%error, "collecting artefacts panicked"),
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use fleet_model::{
        Time,
        build::{Build, BuildStatus},
        ids::{AppName, BuildId},
        manifest::Manifest,
    };

    use super::*;

    fn build(index: u64, content: &[u8], replica: NodeId) -> (BuildId, Build) {
        let id = BuildId::from_index(index);
        let build = Build {
            id: id.clone(),
            app: AppName::parse("shop").unwrap(),
            name: "8ef9d2f".to_owned(),
            message: String::new(),
            digest: fleet_blobs::digest::of(content),
            size: content.len() as u64,
            manifest: Arc::new(Manifest::default()),
            status: BuildStatus::Complete,
            step: None,
            log: None,
            images: Vec::new(),
            layers: Vec::new(),
            builder: None,
            replicas: std::iter::once(replica).collect(),
            created: Time::default(),
            updated: Time::default(),
            revision: index,
            commit: None,
        };
        (id, build)
    }

    #[test]
    fn a_damaged_copy_counts_as_lost() {
        let dir = tempfile::tempdir().unwrap();
        let store = fleet_blobs::Store::open(dir.path(), 1 << 20).unwrap();
        for content in [b"correct", b"damaged"] {
            store.put(&content[..]).unwrap();
        }
        let (own, other) = (NodeId(1), NodeId(2));
        let mut state = State::genesis();
        state.builds.extend([
            build(1, b"correct", own),
            build(2, b"damaged", own),
            build(3, b"never here", other),
        ]);
        assert_eq!(lost(&store, &state, own), Vec::<Digest>::new());
        let damaged = fleet_blobs::digest::of(b"damaged");
        store.quarantine(&damaged).unwrap();
        assert_eq!(lost(&store, &state, own), [damaged]);
    }
}
