//! Finds snapshots, restores and the data that they copy. These are not Raft snapshots.

use std::collections::BTreeSet;

use super::State;
use crate::{
    Rejection,
    data::resource::{Resource, ResourceKey},
    data::restore::{self, Item, Purpose, Restore, Stage},
    data::snapshot::{
        self, Content, FinalSnapshot, Part, Snapshot, Source, SourceKind, SourceName, Transfer,
        TransferId, Trigger, Verification,
    },
    data::volume::{Kind, Volume},
    ids::{AppName, BuildId, EnvironmentKey, ResourceName, SnapshotId},
    rejection::Code,
};

impl State {
    /// Whether a restore has created a resource only to replay an archive, so that it needs no server of its own.
    #[must_use]
    pub fn is_for_replay(&self, key: &ResourceKey) -> bool {
        let restores = self.restores.values();
        let own = restores.filter(|it| it.environment == key.environment);
        own.flat_map(|it| &it.items).any(|item| {
            item.replay().is_some()
                && matches!(&item.stage, Stage::LoadingDump(it) if *it == key.name)
        })
    }

    /// Returns an environment's snapshots that are neither orphaned nor kept, newest first.
    pub fn snapshots_of<'a>(
        &'a self,
        key: &'a EnvironmentKey,
    ) -> impl Iterator<Item = &'a Snapshot> {
        let all = self.snapshots.values().rev().filter(|s| !s.is_kept());
        all.filter(move |snapshot| snapshot.environment == *key && snapshot.orphaned.is_none())
    }

    /// Returns the snapshots of an app, even of a deleted app, newest first. Kept ones are left out.
    pub fn snapshots_of_app<'a>(&'a self, app: &AppName) -> impl Iterator<Item = &'a Snapshot> {
        let all = self.snapshots.values().rev().filter(|s| !s.is_kept());
        all.filter(move |snapshot| snapshot.environment.app == *app)
    }

    /// # Errors
    /// If the app has no snapshot with this name.
    pub fn snapshot_named(&self, app: &AppName, name: &str) -> Result<&Snapshot, Rejection> {
        let mut all = self.snapshots_of_app(app);
        all.find(|s| s.name.as_str() == name).ok_or_else(|| {
            let names = self.snapshots_of_app(app).map(|s| s.name.as_str());
            let kind = format!("snapshot of {app}");
            Rejection::unknown(Code::UnknownSnapshot, &kind, name, names)
                .hint_if_none(format!("list them: fleet snapshot list -a {app}"))
        })
    }

    /// Returns the newest restorable snapshot of a resource or volume. One whose verification has
    /// failed is returned only if there is no better one, and the initial snapshot only if there
    /// is no other.
    #[must_use]
    pub fn last_good_snapshot(
        &self,
        key: &EnvironmentKey,
        source: &SourceName,
    ) -> Option<&Snapshot> {
        self.last_good_snapshot_among(key, source, |_| true)
    }

    /// Like [`Self::last_good_snapshot`], among the snapshots that `admits` accepts.
    pub(crate) fn last_good_snapshot_among(
        &self,
        key: &EnvironmentKey,
        source: &SourceName,
        admits: impl Fn(&Snapshot) -> bool,
    ) -> Option<&Snapshot> {
        let owned = |s: &&Snapshot| s.environment == *key && s.orphaned.is_none() && !s.is_kept();
        let usable = |s: &&Snapshot| s.is_usable() && s.part(source).is_some() && admits(s);
        let candidates = self.snapshots.values().filter(owned).filter(usable);
        candidates.max_by_key(|snapshot| {
            let failed = matches!(
                snapshot.status,
                snapshot::Status::Available(Verification::Failed { .. })
            );
            (snapshot.trigger != Trigger::Initial, !failed, snapshot.id)
        })
    }

    /// Returns the resources and volumes of an environment that have data, sorted by name. The
    /// volumes of agent services are left out, because each belongs to its node.
    #[must_use]
    pub fn snapshot_sources(&self, key: &EnvironmentKey) -> Vec<Source> {
        let source = |kind, name: &str, volume: &Volume, content| {
            let name = name.to_owned();
            Some(Source {
                name: SourceName { kind, name },
                volume: volume.id,
                node: volume.node?,
                size_bytes: volume.size_for_copy(),
                content,
            })
        };
        let resources = self.visible_resources(key).filter(|r| r.has_served);
        let resources = resources.filter_map(|resource| {
            let definition = resource.definition.clone();
            let content = match definition.engine() {
                Some(_) => Content::Dump(definition),
                None => Content::ResourceFiles(definition, resource.password.clone()),
            };
            let volume = self.volumes.get(&resource.primary.volume?)?;
            source(
                SourceKind::Resource,
                resource.key.name.as_str(),
                volume,
                content,
            )
        });
        let volumes = self.volumes_of(key);
        let volumes = volumes.filter(|volume| matches!(volume.kind, Kind::Local | Kind::Shared));
        let volumes = volumes.filter_map(|volume| {
            let content = Content::VolumeFiles(volume.kind);
            source(SourceKind::Volume, &volume.name, volume, content)
        });
        let mut sources: Vec<_> = resources.chain(volumes).collect();
        sources.sort_by(|a, b| a.name.cmp(&b.name));
        sources
    }

    /// Returns a sentence about why the data of a source is unavailable, if its node is lost or was
    /// removed.
    #[must_use]
    pub fn source_outage(&self, source: &Source) -> Option<String> {
        let outage = self.volume_outage(self.volumes.get(&source.volume)?)?;
        Some(format!("{} {outage}", source.name))
    }

    /// Returns the resource of an environment that a name refers to.
    #[must_use]
    pub fn source_resource(&self, key: &EnvironmentKey, source: &SourceName) -> Option<&Resource> {
        let resource = ResourceKey::new(key, ResourceName::parse(&source.name).ok()?);
        let found = self.resources.get(&resource);
        found.filter(|_| source.kind == SourceKind::Resource)
    }

    /// Whether the data of an environment must be kept until a final snapshot has been verified.
    #[must_use]
    pub fn awaits_final_snapshot(&self, key: &EnvironmentKey) -> bool {
        self.preview(key).is_none()
            && self.final_snapshot(key) != Some(FinalSnapshot::Done)
            && !self.snapshot_sources(key).is_empty()
    }

    pub(crate) fn final_snapshot(&self, key: &EnvironmentKey) -> Option<FinalSnapshot> {
        self.snapshot_histories.get(key)?.final_snapshot
    }

    /// Returns the last restore of an environment, apart from verifications and drills.
    #[must_use]
    pub fn last_restore(&self, key: &EnvironmentKey) -> Option<&Restore> {
        let mut all = self.restores.values().rev();
        all.find(|restore| restore.environment == *key && restore.purpose.keeps_data())
    }

    /// Returns the restore that verifies a snapshot.
    pub(crate) fn verification_of(&self, id: SnapshotId) -> Option<&Restore> {
        let mut all = self.restores.values();
        all.find(|restore| restore.purpose == Purpose::Verify && restore.reads(id))
    }

    /// Whether a snapshot was taken for a clone. The restore into the clone takes the place of the
    /// verification.
    pub(crate) fn is_taken_for_clone(&self, id: SnapshotId) -> bool {
        let mut clones = self
            .environments
            .values()
            .filter_map(|e| e.cloning.as_ref());
        clones.any(|clone| clone.own_snapshot == Some(id))
    }

    /// Returns the part that an item of a restore loads.
    #[must_use]
    pub fn part_of(&self, item: &Item) -> Option<&Part> {
        self.snapshots.get(&item.snapshot()?)?.part(&item.source)
    }

    /// Returns the snapshots and restores in progress, each with its environment.
    pub fn transfers(&self) -> impl Iterator<Item = (TransferId, &EnvironmentKey, Transfer)> {
        let snapshots = self.snapshots.values().filter_map(|s| match s.status {
            snapshot::Status::Creating(transfer) => {
                Some((TransferId::Snapshot(s.id), &s.environment, transfer))
            }
            _ => None,
        });
        let restores = self.restores.values().filter_map(|r| match r.status {
            restore::Status::Running(transfer) => {
                Some((TransferId::Restore(r.id), &r.environment, transfer))
            }
            _ => None,
        });
        snapshots.chain(restores)
    }

    /// Removes the builds of a deleted app, except those with an image that a snapshot or a kept
    /// volume needs.
    pub(crate) fn remove_builds_of(&mut self, app: &AppName) {
        let needed: BTreeSet<_> = self.builds_with_needed_images().map(|(id, _)| id).collect();
        let of_app = self.builds.values().filter(|build| build.app == *app);
        let unused = of_app.filter(|build| !needed.contains(&build.id));
        for id in unused.map(|build| build.id.clone()).collect::<Vec<_>>() {
            self.builds.remove(&id);
        }
    }

    /// If `app` was deleted, removes those of its builds that nothing needs any more.
    pub(crate) fn release_builds_of_deleted_app(&mut self, app: &AppName) {
        if !self.apps.contains_key(app) {
            self.remove_builds_of(app);
        }
    }

    /// Returns the builds whose images are needed to start the resources of snapshots.
    /// Each build comes with the snapshot that needs it.
    pub(crate) fn builds_of_snapshots(&self) -> impl Iterator<Item = (&BuildId, &Snapshot)> {
        let snapshots = self.snapshots.values();
        let snapshots = snapshots.filter(|s| !matches!(s.status, snapshot::Status::Failed { .. }));
        snapshots.flat_map(|snapshot| {
            let parts = snapshot.parts.iter();
            parts.filter_map(move |part| Some((&part.source.content.definition()?.build, snapshot)))
        })
    }
}
