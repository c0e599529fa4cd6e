//! Describes a backup by reading it from the bucket.

use std::collections::BTreeMap;

use fleet_model::{State, Time, data::resource::Resource, ids::Digest, rules};
use fleet_offsite::{Contents, Error, Listed, Repository};
use fleet_proto::v1;
use fleet_trust::{ClusterKey, hex};

use crate::{
    errors::with_causes,
    store::backup::{Backup, BackupHeader},
    store::coverage,
};

/// A backup whose state has the hash that it must have. Its blobs have not been read.
pub(crate) struct Opened {
    pub(crate) contents: Contents,
    pub(crate) cluster_key: ClusterKey,
    pub(crate) state: State,
    listed: Listed,
    header: BackupHeader,
}

impl Opened {
    pub(crate) async fn read(repository: &Repository, listed: Listed) -> Result<Self, Error> {
        let backup = repository.read_backup(&listed).await?;
        let decoded = tokio::task::spawn_blocking(move || Backup::from_bytes(backup.state)).await;
        let decoded = decoded.map_err(|error| Error::Local(error.to_string()))?;
        let decoded = decoded.map_err(|error| Error::Damaged {
            object: listed.to_string(),
            cause: with_causes(&error),
        })?;
        Ok(Self {
            contents: backup.contents,
            cluster_key: backup.cluster_key,
            state: decoded.state,
            listed,
            header: decoded.header,
        })
    }

    /// `unreadable` has the blobs that the backup lists, but the bucket does not return.
    /// `archived` returns the time that the newest archive of a resource reaches.
    pub(crate) fn summary(
        &self,
        unreadable: &BTreeMap<Digest, Error>,
        archived: impl Fn(&Resource) -> Option<Time>,
    ) -> v1::BackupSummary {
        let Contents { blobs, missing } = &self.contents;
        let listed: BTreeMap<_, _> = blobs.iter().map(|blob| (&blob.digest, blob)).collect();
        let has = |digest: &Digest| listed.contains_key(digest) && !unreadable.contains_key(digest);
        let mut covered = rules::coverage::of(&self.state, has);
        for data in &mut covered.data {
            data.archived = self
                .state
                .source_resource(&data.environment, &data.source)
                .and_then(&archived);
        }
        let missing = missing.iter();
        let missing =
            missing.map(|blob| format!("{}: no reachable control node had it", blob.description));
        let unreadable = unreadable.iter().filter_map(|(digest, error)| {
            Some(format!("{}: {error}", listed.get(digest)?.description))
        });
        v1::BackupSummary {
            backup: Some(v1::BucketBackup {
                taken: Some(v1::Instant {
                    unix_ms: self.header.taken_ms,
                }),
                bytes: total_bytes(&self.listed, &self.contents),
                ..listed_to_api(&self.listed)
            }),
            version: self.header.version.clone(),
            index: self.header.index,
            state_hash: hex(&self.header.state_hash),
            apps: self.state.apps.keys().map(ToString::to_string).collect(),
            environments: self
                .state
                .environments
                .keys()
                .map(ToString::to_string)
                .collect(),
            blobs: blobs.len() as u64,
            coverage: Some(coverage::to_api(&covered)),
            faults: missing.chain(unreadable).collect(),
        }
    }
}

pub(crate) fn total_bytes(listed: &Listed, contents: &Contents) -> u64 {
    listed.bytes + contents.blobs.iter().map(|blob| blob.size).sum::<u64>()
}

pub(crate) fn listed_to_api(listed: &Listed) -> v1::BucketBackup {
    v1::BucketBackup {
        cluster_id: listed.cluster_id.clone(),
        name: listed.name.clone(),
        taken: Some(v1::Instant {
            unix_ms: listed.taken_ms,
        }),
        bytes: listed.bytes,
    }
}
