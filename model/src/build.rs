//! Builds: immutable artefacts, and the step that makes one where the manifest asks for it.

use std::sync::Arc;

use fleet_wire::Wire;
use imbl::OrdSet;

use crate::{
    Time,
    ids::{AppName, BuildId, Digest, NodeId, ServiceName},
    image::{BuildImage, Image},
    manifest::Manifest,
    time::Millis,
};

/// An immutable artefact with its manifest and where it came from.
#[derive(Clone, Debug, PartialEq, Eq, Wire)]
pub struct Build {
    #[wire(1)]
    pub id: BuildId,
    #[wire(2)]
    pub app: AppName,
    /// What people call it: the short git hash, as `8ef9d2f`.
    #[wire(3)]
    pub name: String,
    /// First line of the commit message, or what the user said instead.
    #[wire(4)]
    pub message: String,
    /// The archive: as uploaded while a step is due, afterwards what the step has made of it.
    #[wire(5)]
    pub digest: Digest,
    /// Bytes of the archive.
    #[wire(6)]
    pub size: u64,
    #[wire(7)]
    pub manifest: Arc<Manifest>,
    #[wire(8)]
    pub status: BuildStatus,
    /// The step that is to make the artefact; `None` once it has, and where none is asked for.
    #[wire(13)]
    pub step: Option<BuildStep>,
    /// What the step said, once it has ended.
    #[wire(14)]
    pub log: Option<Blob>,
    /// Control nodes that hold a verified copy of the archive.
    #[wire(9)]
    pub replicas: OrdSet<NodeId>,
    /// Services that are in none of them run as plain processes.
    #[wire(15)]
    pub images: Vec<BuildImage>,
    /// The distinct layers of all its images, sorted by digest.
    #[wire(16)]
    pub layers: Vec<Blob>,
    /// The worker that built its Dockerfiles and has their layer cache.
    #[wire(17)]
    pub builder: Option<NodeId>,
    #[wire(10)]
    pub created: Time,
    #[wire(11)]
    pub updated: Time,
    /// Log index of the last change.
    #[wire(12)]
    pub revision: u64,
}

impl Build {
    /// Whether it failed for good. A build that has lost its artefact recovers with the next upload.
    #[must_use]
    pub fn step_failed(&self) -> bool {
        matches!(&self.status, BuildStatus::Failed { reason } if reason != LOST_ARTEFACT)
    }

    /// The archive and the layers, each with its size and the nodes that hold it.
    pub fn content(&self) -> impl Iterator<Item = (&Digest, u64, &OrdSet<NodeId>)> {
        std::iter::once((&self.digest, self.size, &self.replicas))
            .chain(self.layers.iter().map(Blob::parts))
    }

    /// Everything stored for it: [`Self::content`], then the log.
    pub fn blobs(&self) -> impl Iterator<Item = (&Digest, u64, &OrdSet<NodeId>)> {
        self.content().chain(self.log.iter().map(Blob::parts))
    }

    pub(crate) fn holders_mut(&mut self) -> impl Iterator<Item = (&Digest, &mut OrdSet<NodeId>)> {
        let blobs = self.layers.iter_mut().chain(&mut self.log);
        std::iter::once((&self.digest, &mut self.replicas))
            .chain(blobs.map(|blob| (&blob.digest, &mut blob.replicas)))
    }

    /// The lowest number of copies of any part of its content.
    #[must_use]
    pub fn copies(&self) -> usize {
        let copies = self.content().map(|(.., holders)| holders.len());
        copies.min().unwrap_or(0)
    }

    /// The image that a service runs; `None` for a plain process.
    #[must_use]
    pub fn image_of(&self, service: &ServiceName) -> Option<&Image> {
        let mut images = self.images.iter();
        images
            .find(|image| image.services.contains(service))?
            .image
            .as_ref()
    }

    /// The image of a service's init step, if the manifest names a separate one.
    #[must_use]
    pub fn init_image_of(&self, service: &ServiceName) -> Option<&Image> {
        let mut images = self.images.iter();
        images
            .find(|image| image.init_steps.contains(service))?
            .image
            .as_ref()
    }

    /// All images that a frontend of a service needs.
    pub fn images_of(&self, service: &ServiceName) -> impl Iterator<Item = &Image> + use<'_> {
        self.image_of(service)
            .into_iter()
            .chain(self.init_image_of(service))
    }

    /// The images that a worker must still build or pull.
    pub fn pending_images(&self) -> impl Iterator<Item = &BuildImage> {
        self.images.iter().filter(|image| image.image.is_none())
    }

    /// Whether the worker of its step needs this capability.
    #[must_use]
    pub fn needs(&self, capability: &str) -> bool {
        self.pending_images()
            .any(|image| image.source.needs() == capability)
    }

    #[must_use]
    pub fn layer(&self, digest: &Digest) -> Option<&Blob> {
        let found = self
            .layers
            .binary_search_by(|layer| layer.digest.cmp(digest));
        self.layers.get(found.ok()?)
    }

    /// The step that is still to end.
    #[must_use]
    pub fn pending_step(&self) -> Option<&BuildStep> {
        self.step
            .as_ref()
            .filter(|_| self.status == BuildStatus::Running)
    }
}

/// `running`, `complete`, `failed`; shown as CREATING, AVAILABLE, FAILED by `release list`.
#[derive(Clone, Debug, PartialEq, Eq, Wire)]
pub enum BuildStatus {
    /// Its step has not ended, or its artefact is not on as many control nodes as it must be.
    #[wire(1)]
    Running,
    #[wire(2)]
    Complete,
    #[wire(3)]
    Failed { reason: String },
}

/// Why a build failed of whose artefact no copy is left. It is AVAILABLE again once there is one.
pub const LOST_ARTEFACT: &str = "no copy of its artefact is left: upload the same content again";

/// Copies of an artefact before its build is AVAILABLE: two, so that the loss of any one machine
/// loses nothing; fewer only where there are fewer control nodes.
pub const COPIES: usize = 2;

/// A build step that is due or runs. A worker that was lost is replaced by another with a higher
/// attempt, and nothing is heard of the lower ones any more.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Wire)]
pub struct BuildStep {
    /// The worker that runs it; `None` while none was found.
    #[wire(1)]
    pub node: Option<NodeId>,
    /// How often a worker was given it.
    #[wire(2)]
    pub attempt: u32,
    /// When the present worker was given it.
    #[wire(3)]
    pub since: Time,
}

/// A log or an image layer, stored and copied like an artefact.
#[derive(Clone, Debug, PartialEq, Eq, Wire)]
pub struct Blob {
    #[wire(1)]
    pub digest: Digest,
    /// Bytes.
    #[wire(2)]
    pub size: u64,
    /// Control nodes that hold a verified copy.
    #[wire(3)]
    pub replicas: OrdSet<NodeId>,
}

impl Blob {
    fn parts(&self) -> (&Digest, u64, &OrdSet<NodeId>) {
        (&self.digest, self.size, &self.replicas)
    }
}

/// How long a build may take, its waiting for a worker included. What has not ended within an hour
/// hangs more often than it works.
pub const STEP_DEADLINE: Millis = Millis::seconds(3_600);

/// Workers that may be lost over one build step. One that takes its machine down with it must not
/// take all of them.
pub const STEP_ATTEMPTS: u32 = 3;

/// Build steps on one worker at a time: a step may use more of it than all of its frontends.
pub const STEPS_PER_NODE: usize = 1;
