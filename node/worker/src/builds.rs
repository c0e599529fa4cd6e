//! Runs the commands of builds (their steps) and packs the result.
//!
//! The control plane always sends the complete list of builds. A build that is no longer listed is
//! stopped and removed. This module keeps no state of its own: after a restart, the agent continues
//! from the files on disk and the process list of the supervisor. The source is unpacked again if
//! no step has started, a started step is never started twice, and packing is repeatable and
//! deterministic.
//!
//! The worker's connection to the leader uploads the results ([`report`]). The control plane
//! decides whether a failed build is attempted again.

mod log;
mod make;
mod order;
mod report;

#[cfg(test)]
pub(crate) mod testing;
#[cfg(test)]
mod tests;

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use fleet_model::build::image::Image;
use fleet_supervisor::disk::ignore_absent;
use tokio::{sync::watch, task::JoinHandle};

pub(crate) use self::{order::AssignedBuild, report::report};
use super::{
    artefacts::Source,
    build_runtime::{BuildKey, BuildRuntime},
    error::{blocking, error_chain},
};
use fleet_blobs::Object;

/// The delay before retrying after a transient error.
const RETRY: Duration = Duration::from_secs(1);

/// The directory of the Dockerfile builder's cache, next to the directory of the builds.
const BUILDER_CACHE: &str = "builder";
const PRUNE_INTERVAL: Duration = Duration::from_secs(600);

/// A handle to the builds of this worker. The builds task ends when the last handle is dropped.
#[derive(Clone, Debug)]
pub(crate) struct Builds {
    orders: Arc<watch::Sender<Option<Orders>>>,
    view: watch::Receiver<BuildStages>,
    root: PathBuf,
}

/// The builds that this node must run. Includes invalid build requests, because the control plane
/// waits for their result too.
pub(crate) type Orders = Vec<AssignedBuild>;

/// The stage of each build.
pub(crate) type BuildStages = BTreeMap<BuildKey, Stage>;

#[derive(Clone, Debug)]
pub(crate) enum Stage {
    Running,
    Ended(Arc<BuildResult>),
}

/// The output or the failure of a finished build, and its log.
#[derive(Debug)]
pub(crate) struct BuildResult {
    pub(crate) end: Result<Output, Failure>,
    /// The output of all steps.
    pub(crate) log: Option<BlobFile>,
}

#[derive(Debug, Default)]
pub(crate) struct Output {
    /// The archive of the files after the commands ran. `None` if no command ran, so that the
    /// source is unchanged.
    pub(crate) artefact: Option<BlobFile>,
    pub(crate) images: Vec<Image>,
    /// Those layers of `images` that the cluster does not have yet.
    pub(crate) layers: Vec<BlobFile>,
}

/// A file to upload to the blob store, with its digest and size.
#[derive(Debug)]
pub(crate) struct BlobFile {
    pub(crate) object: Object,
    pub(crate) file: PathBuf,
}

#[derive(Debug)]
pub(crate) struct Failure {
    pub(crate) reason: String,
    pub(crate) last_lines: Vec<String>,
}

impl Builds {
    /// Starts the builds task. Creates `root`, which holds one directory per build. `source`
    /// provides the archives with the source code.
    pub(crate) fn start<R: BuildRuntime, S: Source>(
        root: PathBuf,
        runtime: Arc<R>,
        source: S,
    ) -> io::Result<Self> {
        std::fs::create_dir_all(&root)?;
        let (orders, inbox) = watch::channel(None);
        let (publish, view) = watch::channel(BuildStages::new());
        let shared = Arc::new(Shared {
            root: root.clone(),
            runtime,
            source,
            publish,
        });
        tokio::spawn(run(shared, inbox));
        Ok(Self {
            orders: Arc::new(orders),
            view,
            root,
        })
    }

    /// Replaces the list of builds.
    pub(crate) fn apply(&self, orders: Orders) {
        self.orders.send_replace(Some(orders));
    }

    pub(crate) fn view(&self) -> watch::Receiver<BuildStages> {
        self.view.clone()
    }

    /// Returns the path of a build's log.
    pub(crate) fn log(&self, key: &BuildKey) -> PathBuf {
        log_path(&directory(&self.root, key))
    }
}

struct Shared<R, S> {
    root: PathBuf,
    runtime: Arc<R>,
    source: S,
    publish: watch::Sender<BuildStages>,
}

fn directory(root: &Path, key: &BuildKey) -> PathBuf {
    root.join(key.to_string())
}

fn log_path(directory: &Path) -> PathBuf {
    directory.join("log")
}

async fn run<R: BuildRuntime, S: Source>(
    shared: Arc<Shared<R, S>>,
    mut orders: watch::Receiver<Option<Orders>>,
) {
    let mut running: BTreeMap<BuildKey, JoinHandle<()>> = BTreeMap::new();
    loop {
        match tokio::time::timeout(PRUNE_INTERVAL, orders.changed()).await {
            Ok(Ok(())) => {}
            Ok(Err(_)) => return,
            Err(_) => {
                prune(&shared.root).await;
                continue;
            }
        }
        let assigned = orders.borrow_and_update().clone().unwrap_or_default();
        let listed: BTreeSet<&BuildKey> = assigned.iter().map(|order| &order.key).collect();
        for (key, task) in running.extract_if(.., |key, _| !listed.contains(key)) {
            task.abort();
            // Wait, so that the task cannot publish after the removal below.
            let _ = task.await;
            shared.publish.send_modify(|view| {
                view.remove(&key);
            });
        }
        remove_unlisted(&shared, &listed).await;
        if assigned.is_empty() {
            prune(&shared.root).await;
        }
        for order in &assigned {
            if !running.contains_key(&order.key) {
                let task = make::make(shared.clone(), order.clone());
                running.insert(order.key.clone(), tokio::spawn(task));
            }
        }
    }
}

/// Removes old entries from the builder's cache, and the secrets that a killed build left there.
async fn prune(root: &Path) {
    let cache = root.with_file_name(BUILDER_CACHE);
    if let Err(error) = blocking(move || fleet_builder::prune(&cache)).await {
        tracing::warn!(%error, "could not prune the build cache");
    }
}

/// Stops and removes all builds that are not listed, including those of an earlier agent.
async fn remove_unlisted<R: BuildRuntime, S: Source>(
    shared: &Shared<R, S>,
    listed: &BTreeSet<&BuildKey>,
) {
    while let Err(reason) = try_remove_unlisted(shared, listed).await {
        tracing::warn!(reason, "cannot remove finished builds; retrying");
        tokio::time::sleep(RETRY).await;
    }
}

async fn try_remove_unlisted<R: BuildRuntime, S: Source>(
    shared: &Shared<R, S>,
    listed: &BTreeSet<&BuildKey>,
) -> Result<(), String> {
    let started = shared.runtime.started().await;
    let mut found = started.map_err(|error| error_chain(&error))?;
    found.extend(on_disk(&shared.root).map_err(|error| error.to_string())?);
    for key in found.iter().filter(|key| !listed.contains(key)) {
        let closed = shared.runtime.close(key).await;
        closed.map_err(|error| error_chain(&error))?;
        let removed = tokio::fs::remove_dir_all(directory(&shared.root, key)).await;
        ignore_absent(removed).map_err(|error| error.to_string())?;
    }
    Ok(())
}

/// Returns the builds that have a directory.
fn on_disk(root: &Path) -> io::Result<Vec<BuildKey>> {
    let mut keys = Vec::new();
    for entry in std::fs::read_dir(root)? {
        keys.extend(entry?.file_name().to_str().and_then(BuildKey::parse));
    }
    Ok(keys)
}
