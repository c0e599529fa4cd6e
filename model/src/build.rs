//! Builds. A build is an immutable artefact: an archive of the app's files, plus any image layers.
//! Its build step is the work that a worker does to produce them: it builds or pulls the images and
//! runs the build commands.

pub mod git;
pub mod image;
mod image_volumes;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use fleet_wire::Wire;
use imbl::OrdSet;

use crate::{
    Cause, CauseKind, Time,
    build::git::CommitId,
    build::image::{BuildImage, Dockerfile, Image, ImageSource},
    ids::{AppName, BuildId, Digest, EnvironmentKey, NodeId, ServiceName},
    manifest::{Manifest, ServiceVariable, Variables},
    time::Millis,
};

/// An immutable artefact with its manifest and origin.
#[derive(Clone, Debug, PartialEq, Eq, Wire)]
pub struct Build {
    #[wire(1)]
    pub id: BuildId,
    #[wire(2)]
    pub app: AppName,
    /// The display name: the short git hash, such as `8ef9d2f`.
    #[wire(3)]
    pub name: String,
    /// The first line of the commit message, or a message from the user.
    #[wire(4)]
    pub message: String,
    /// The commit of its source. `None` for other sources, and below format level 3.
    #[wire(3100)]
    pub commit: Option<CommitId>,
    /// The digest of the archive: the uploaded source until the build step ends, then its output.
    #[wire(5)]
    pub digest: Digest,
    /// The size of the archive, in bytes.
    #[wire(6)]
    pub size: u64,
    #[wire(7)]
    pub manifest: Arc<Manifest>,
    #[wire(8)]
    pub status: BuildStatus,
    /// The build step; `None` if it has ended or the build needs none.
    #[wire(13)]
    pub step: Option<BuildStep>,
    /// The output of the build step, once it has ended.
    #[wire(14)]
    pub log: Option<Blob>,
    /// The control nodes that store a verified copy of the archive.
    #[wire(9)]
    pub replicas: OrdSet<NodeId>,
    /// Services without an image here run as plain processes.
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
    /// Whether the build failed permanently. One that lost its artefact recovers with the next
    /// upload.
    #[must_use]
    pub fn step_failed(&self) -> bool {
        matches!(&self.status, BuildStatus::Failed { reason } if reason.kind != CauseKind::LostArtefact)
    }

    /// Returns the archive and the layers, each with its size and replicas.
    pub fn content(&self) -> impl Iterator<Item = (&Digest, u64, &OrdSet<NodeId>)> {
        std::iter::once((&self.digest, self.size, &self.replicas))
            .chain(self.layers.iter().map(Blob::parts))
    }

    /// Returns all blobs of the build: [`Self::content`], then the log.
    pub fn blobs(&self) -> impl Iterator<Item = (&Digest, u64, &OrdSet<NodeId>)> {
        self.content().chain(self.log.iter().map(Blob::parts))
    }

    pub(crate) fn replicas_mut(&mut self) -> impl Iterator<Item = (&Digest, &mut OrdSet<NodeId>)> {
        let blobs = self.layers.iter_mut().chain(&mut self.log);
        std::iter::once((&self.digest, &mut self.replicas))
            .chain(blobs.map(|blob| (&blob.digest, &mut blob.replicas)))
    }

    /// The lowest number of copies of any part of its content.
    #[must_use]
    pub fn copies(&self) -> usize {
        let copies = self.content().map(|(.., replicas)| replicas.len());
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

    /// The image of a service's init step (a command that must succeed before the service's own
    /// command starts), if the manifest names a separate one.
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

    /// Whether a service runs in a container with a network namespace of its own. A service with
    /// `agent`, which has one frontend on each worker, uses the node's network.
    #[must_use]
    pub fn has_own_network(&self, service: &ServiceName) -> bool {
        let spec = self.manifest.services.get(service);
        self.image_of(service).is_some() && spec.is_some_and(|service| !service.agent)
    }

    /// Like [`Self::has_own_network`], also while the image is still being built or pulled.
    pub(crate) fn gets_own_network(&self, service: &ServiceName) -> bool {
        let spec = self.manifest.services.get(service);
        self.images.iter().any(|it| it.services.contains(service))
            && spec.is_some_and(|it| !it.agent)
    }

    /// What a service receives in a release with `variables`, besides the `ENV` of its image and
    /// the system variables.
    #[must_use]
    pub fn service_variables(
        &self,
        service: &ServiceName,
        variables: &Variables,
    ) -> BTreeMap<String, ServiceVariable> {
        self.manifest
            .origins(service, variables, self.gets_own_network(service))
    }

    /// The image that was pulled for a reference such as `postgres:16`.
    pub(crate) fn pulled_image(&self, requested: &str) -> Option<&Image> {
        let found = self.images.iter().find(|image| {
            matches!(&image.source, ImageSource::Registry { reference } if reference == requested)
        });
        found?.image.as_ref()
    }

    pub fn dockerfiles(&self) -> impl Iterator<Item = &Dockerfile> {
        self.images.iter().filter_map(BuildImage::dockerfile)
    }

    /// The environment to which it belongs, because it has used variables of it.
    #[must_use]
    pub fn owner(&self) -> Option<EnvironmentKey> {
        let dockerfile = self.dockerfiles().find(|it| it.uses_variables())?;
        Some(EnvironmentKey {
            app: self.app.clone(),
            name: dockerfile.environment.clone(),
        })
    }

    /// Whether it is known to have no other values than `variables`. fleet 0.4.0 has not recorded
    /// the values of secrets, so those count as different.
    #[must_use]
    pub fn has_only_values_of(&self, variables: &Variables) -> bool {
        let is_recorded = |it: &Dockerfile| {
            it.secrets
                .iter()
                .all(|name| it.variables.contains_key(name))
        };
        self.outdated_variables(variables).is_empty() && self.dockerfiles().all(is_recorded)
    }

    /// The names of the variables that differ from the values with which it was built.
    #[must_use]
    pub fn outdated_variables(&self, variables: &Variables) -> BTreeSet<&str> {
        self.dockerfiles()
            .flat_map(|dockerfile| &dockerfile.variables)
            .filter(|(name, used)| variables.get(name.as_str()).map_or("", |now| now) != *used)
            .map(|(name, _)| name.as_str())
            .collect()
    }

    /// The images that a worker must still build or pull.
    pub fn pending_images(&self) -> impl Iterator<Item = &BuildImage> {
        self.images.iter().filter(|image| image.image.is_none())
    }

    /// Whether a worker needs this capability to build or pull the pending images.
    #[must_use]
    pub fn needs(&self, capability: &str) -> bool {
        self.pending_images()
            .any(|image| image.source.required_capability() == capability)
    }

    #[must_use]
    pub fn layer(&self, digest: &Digest) -> Option<&Blob> {
        let found = self
            .layers
            .binary_search_by(|layer| layer.digest.cmp(digest));
        self.layers.get(found.ok()?)
    }

    /// Returns the build step if it has not ended.
    #[must_use]
    pub fn pending_step(&self) -> Option<&BuildStep> {
        self.step
            .as_ref()
            .filter(|_| self.status == BuildStatus::Running)
    }
}

/// The status of a build. `release list` shows it as CREATING, AVAILABLE or FAILED.
#[derive(Clone, Debug, PartialEq, Eq, Wire)]
pub enum BuildStatus {
    /// Its step has not ended, or its artefact has too few replicas.
    #[wire(1)]
    Running,
    #[wire(2)]
    Complete,
    #[wire(3, unhashed)]
    Failed { reason: Cause },
}

/// The number of replicas that a build needs to become AVAILABLE, so that it survives the loss of
/// one machine. A cluster with one control node needs only one replica.
pub const COPIES: usize = 2;

/// A pending or running build step. If its worker is lost, another worker starts a new attempt, and
/// reports of earlier attempts are ignored.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Wire)]
pub struct BuildStep {
    /// The worker that runs it; `None` until one is assigned.
    #[wire(1)]
    pub node: Option<NodeId>,
    /// The number of assignments so far.
    #[wire(2)]
    pub attempt: u32,
    /// The time of the current assignment.
    #[wire(3)]
    pub since: Time,
}

/// A file that is named by its digest: a log, an image layer or a part of a data snapshot, stored
/// and copied like an artefact.
#[derive(Clone, Debug, PartialEq, Eq, Wire)]
pub struct Blob {
    #[wire(1)]
    pub digest: Digest,
    /// The size in bytes.
    #[wire(2)]
    pub size: u64,
    /// The control nodes that store a verified copy.
    #[wire(3)]
    pub replicas: OrdSet<NodeId>,
}

impl Blob {
    pub(crate) fn parts(&self) -> (&Digest, u64, &OrdSet<NodeId>) {
        (&self.digest, self.size, &self.replicas)
    }
}

/// The time limit of a build step, with all its attempts and the wait for a worker.
pub const STEP_DEADLINE: Millis = Millis::seconds(3_600);

/// The maximum number of attempts, so that a step that crashes its machine cannot crash all
/// workers.
pub const STEP_ATTEMPTS: u32 = 3;

/// The maximum number of concurrent build steps per worker. It is low because one step may use half
/// of the worker's memory.
pub const STEPS_PER_NODE: usize = 2;

/// The variable in which build commands and frontends get the commit of the build, as in Convox.
pub const COMMIT_VARIABLE: &str = "BUILD_GIT_SHA";

/// The build arguments that get the commit: the names of Convox, Coolify and Heroku.
pub const COMMIT_ARGUMENTS: [&str; 3] = [COMMIT_VARIABLE, "SOURCE_COMMIT", "SOURCE_VERSION"];
