//! What a backup can bring back, and what it lacks.

use crate::{
    State, Time,
    build::{Build, BuildStatus},
    data::snapshot::{Snapshot, SourceName, Trigger},
    ids::{Digest, EnvironmentKey, SnapshotName},
};

/// The data and the builds of a state, compared with the blobs that a backup has.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Coverage {
    /// Every resource and volume that has data.
    pub data: Vec<DataCoverage>,
    /// The builds that lack their archive or a layer of an image, as `app/build`.
    pub missing_builds: Vec<String>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DataCoverage {
    pub environment: EnvironmentKey,
    pub source: SourceName,
    /// What a restore would load. `None` if the backup has no usable snapshot of it.
    pub saved: Option<Saved>,
    /// Its archive has all commits before this time. Only a backup in a bucket has archives.
    pub archived: Option<Time>,
}

/// The copy of one resource or volume in a snapshot.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Saved {
    pub snapshot: SnapshotName,
    /// It has all writes before this time.
    pub taken: Time,
    pub verified: bool,
    /// It is from a [`Trigger::Initial`] snapshot, so it is probably empty.
    pub initial: bool,
}

/// Compares `state` with a backup of it. `has` returns whether the backup has a blob.
#[must_use]
pub fn of(state: &State, has: impl Fn(&Digest) -> bool) -> Coverage {
    let is_complete = |snapshot: &Snapshot| snapshot.blobs().all(|blob| has(&blob.digest));
    let mut data = Vec::new();
    for key in state.permanent_environments() {
        for source in state.snapshot_sources(key) {
            let snapshot = state.last_good_snapshot_among(key, &source.name, is_complete);
            data.push(DataCoverage {
                environment: key.clone(),
                saved: snapshot.and_then(|snapshot| Saved::of(snapshot, &source.name)),
                source: source.name,
                archived: None,
            });
        }
    }
    let builds = state.builds.values();
    let missing = builds
        .filter(|build| !build.content().all(|(digest, ..)| has(digest)))
        .filter(|build| is_needed(state, build));
    let missing_builds = missing.map(|build| format!("{}/{}", build.app, build.name));
    Coverage {
        data,
        missing_builds: missing_builds.collect(),
    }
}

/// A build that has failed is needed only if it is in use, which means that it has lost its files.
fn is_needed(state: &State, build: &Build) -> bool {
    let mut definitions = state.resources.values().map(|r| &r.definition);
    !matches!(build.status, BuildStatus::Failed { .. })
        || state.loaded.values().any(|loaded| loaded.build == build.id)
        || definitions.any(|it| it.build == build.id && it.image.is_some())
}

impl Coverage {
    #[must_use]
    pub fn is_complete(&self) -> bool {
        self.missing_builds.is_empty() && self.data.iter().all(|data| data.saved.is_some())
    }

    /// Names what is lacking, data first: `resource main of shop/prod`, `build shop/8ef9d2f`.
    #[must_use]
    pub fn gaps(&self) -> Vec<String> {
        let data = self.data.iter().filter(|data| data.saved.is_none());
        let data = data.map(|data| format!("{} of {}", data.source, data.environment));
        let builds = self.missing_builds.iter();
        data.chain(builds.map(|build| format!("build {build}")))
            .collect()
    }

    /// Returns when the oldest of the saved data was copied.
    #[must_use]
    pub fn oldest_data(&self) -> Option<Time> {
        let saved = self.data.iter().filter_map(|data| data.saved.as_ref());
        saved.map(|saved| saved.taken).min()
    }
}

impl Saved {
    pub(crate) fn of(snapshot: &Snapshot, source: &SourceName) -> Option<Self> {
        Some(Self {
            snapshot: snapshot.name.clone(),
            taken: snapshot.part(source)?.data.as_ref()?.taken,
            verified: snapshot.is_verified(),
            initial: snapshot.trigger == Trigger::Initial,
        })
    }
}
