//! The backups in a bucket that one recovery key reads.

pub(crate) mod archive;

use std::{
    collections::BTreeMap,
    io::{Cursor, Read, Write},
};

use fleet_blobs::{Digest, digest::Hasher};
use fleet_proto::v1::BackupSource;

use crate::{
    Backup, Bucket, Contents, Error, Listed, RecoveryKey,
    encryption::{self, Parts, Plaintext},
    listing, retention,
};

/// A bucket with a recovery key. Clones share the connections.
#[derive(Clone)]
pub struct Repository {
    bucket: Bucket,
    key: RecoveryKey,
}

/// The blobs of one cluster and recovery key, at the time of a listing.
pub struct StoredBlobs {
    cluster_id: String,
    key: RecoveryKey,
    /// The size of each object, by its name.
    objects: BTreeMap<String, u64>,
}

impl StoredBlobs {
    /// Returns the size of the encrypted blob, which is more than that of its content.
    #[must_use]
    pub fn size(&self, digest: &Digest) -> Option<u64> {
        self.objects.get(&self.key.blob_name(digest)).copied()
    }

    /// Leaves a blob out, so that [`Repository::delete_blobs`] keeps it.
    pub fn keep(&mut self, digest: &Digest) {
        self.objects.remove(&self.key.blob_name(digest));
    }
}

/// Reading.
impl Repository {
    #[must_use]
    pub fn new(bucket: Bucket, key: RecoveryKey) -> Self {
        Self { bucket, key }
    }

    /// Checks the arguments, and sends no request.
    pub fn open(source: &BackupSource) -> Result<Self, Error> {
        let location = source.location.clone().unwrap_or_default();
        let bucket = Bucket::new(&location, &source.keys.clone().unwrap_or_default())?;
        Ok(Self::new(bucket, RecoveryKey::parse(&source.recovery_key)?))
    }

    /// Returns the backups of all clusters and recovery keys under the prefix, oldest first.
    pub async fn list(&self) -> Result<Vec<Listed>, Error> {
        let mut all = Vec::new();
        for cluster_id in self.bucket.directories().await? {
            all.extend(self.list_of(&cluster_id).await?);
        }
        all.sort_by_key(|backup| backup.taken_ms);
        Ok(all)
    }

    async fn list_of(&self, cluster_id: &str) -> Result<Vec<Listed>, Error> {
        let objects = self.bucket.list(&format!("{cluster_id}/backups")).await?;
        let backups = objects.iter();
        let backups = backups.filter_map(|it| Listed::parse(cluster_id, &it.name, it.bytes));
        let mut backups: Vec<_> = backups.collect();
        backups.sort_by_key(|backup| backup.taken_ms);
        Ok(backups)
    }

    /// Returns the newest backup that `wanted` names, as in [`BackupSource::backup`].
    pub async fn find(&self, wanted: &str) -> Result<Listed, Error> {
        listing::choose(&self.list().await?, wanted, &self.key.id())
    }

    /// Whether its cluster has written no later backup.
    pub async fn is_last(&self, backup: &Listed) -> Result<bool, Error> {
        let all = self.list_of(&backup.cluster_id).await?;
        Ok(all.iter().all(|other| other.taken_ms <= backup.taken_ms))
    }

    pub async fn read_backup(&self, backup: &Listed) -> Result<Backup, Error> {
        self.read(&backup.object(), Backup::decode).await
    }

    /// Writes a blob to `sink`, on a thread that may block. The caller must discard what was
    /// written if this fails, because the digest is known only at the end.
    pub async fn read_blob<W: Write + Send + 'static>(
        &self,
        cluster_id: &str,
        digest: &Digest,
        mut sink: W,
    ) -> Result<W, Error> {
        let expected = digest.clone();
        let copy = move |mut plain: Plaintext| {
            let (mut hasher, mut buffer) = (Hasher::default(), vec![0; 64 << 10]);
            loop {
                let read = plain.read(&mut buffer).map_err(|e| plain.damaged(e))?;
                if read == 0 {
                    break;
                }
                hasher.update(&buffer[..read]);
                sink.write_all(&buffer[..read]).map_err(Error::local)?;
            }
            match hasher.finish() == expected {
                true => Ok(sink),
                false => Err(plain.damaged("its content has another digest")),
            }
        };
        self.read(&self.blob_object(cluster_id, digest), copy).await
    }

    async fn read<T: Send + 'static>(
        &self,
        object: &str,
        consume: impl FnOnce(Plaintext) -> Result<T, Error> + Send + 'static,
    ) -> Result<T, Error> {
        let path = self.bucket.path(object).to_string();
        let (chunks, thread) = encryption::decrypt(&self.key, path, consume);
        let downloaded = self.bucket.get(object, chunks).await;
        let consumed = thread.await.map_err(Error::local)?;
        // A failed download looks like a truncated object to the thread.
        downloaded.and(consumed)
    }

    fn blob_object(&self, cluster_id: &str, digest: &Digest) -> String {
        format!("{cluster_id}/blobs/{}", self.key.blob_name(digest))
    }
}

/// Writing. Every call changes only the directory of the cluster that it names.
impl Repository {
    /// Lists, writes, reads and deletes an object. Returns why the deletion was refused, if it was.
    pub async fn probe(&self, cluster_id: &str) -> Result<Option<Error>, Error> {
        // Listing comes first, because some services create a missing bucket on a write.
        self.list_of(cluster_id).await?;
        let content = RecoveryKey::generate().id().into_bytes();
        let (digest, size) = (fleet_blobs::digest::of(&content), content.len() as u64);
        let content = Cursor::new(content);
        self.write_blob(cluster_id, &digest, content, size, |_| {})
            .await?;
        self.read_blob(cluster_id, &digest, std::io::sink()).await?;
        let object = self.blob_object(cluster_id, &digest);
        Ok(self.bucket.delete(&object).await.err())
    }

    /// After [`Self::probe`]: whether deleted objects stay in the bucket as old versions.
    #[must_use]
    pub fn is_versioned(&self) -> bool {
        self.bucket.is_versioned()
    }

    pub async fn stored_blobs(&self, cluster_id: &str) -> Result<StoredBlobs, Error> {
        let objects = self.bucket.list(&format!("{cluster_id}/blobs")).await?;
        let own = format!("{}-", self.key.id());
        let objects = objects.into_iter().filter(|it| it.name.starts_with(&own));
        Ok(StoredBlobs {
            cluster_id: cluster_id.to_owned(),
            key: self.key.clone(),
            objects: objects.map(|it| (it.name, it.bytes)).collect(),
        })
    }

    /// Uploads the `size` bytes of `content`, which the caller has verified. `progress` receives
    /// the size of each part. Returns the size of the object.
    pub async fn write_blob(
        &self,
        cluster_id: &str,
        digest: &Digest,
        content: impl Read + Send + 'static,
        size: u64,
        progress: impl Fn(u64),
    ) -> Result<u64, Error> {
        let parts = Parts::encrypt(&self.key, content, size);
        let object = self.blob_object(cluster_id, digest);
        self.bucket.put(&object, parts, progress).await
    }

    /// Makes a backup visible if the bucket has all its blobs, and reads it back.
    pub async fn write_backup(
        &self,
        cluster_id: &str,
        taken_ms: u64,
        backup: &Backup,
    ) -> Result<Listed, Error> {
        let stored = self.stored_blobs(cluster_id).await?;
        let mut blobs = backup.contents.blobs.iter();
        if let Some(blob) = blobs.find(|blob| stored.size(&blob.digest) <= Some(blob.size)) {
            let path = self
                .bucket
                .path(&self.blob_object(cluster_id, &blob.digest));
            return Err(Error::Missing(path.to_string()));
        }
        let mut listed = Listed::new(cluster_id, taken_ms, &self.key.id());
        let plain = backup.encode(&self.key, taken_ms).map_err(Error::local)?;
        let size = plain.len() as u64;
        let parts = Parts::encrypt(&self.key, Cursor::new(plain), size);
        listed.bytes = self.bucket.put(&listed.object(), parts, |_| {}).await?;
        let read = self.read_backup(&listed).await?;
        if read.state != backup.state || read.contents != backup.contents {
            return Err(Error::Damaged {
                object: self.bucket.path(&listed.object()).to_string(),
                cause: "it differs from what was written".to_owned(),
            });
        }
        Ok(listed)
    }

    /// Aborts the multipart uploads that a crash has left, and returns their number.
    pub async fn abort_uploads(&self, cluster_id: &str) -> Result<usize, Error> {
        // Archives are uploaded at the same time.
        let mut aborted = 0;
        for directory in ["blobs", "backups"] {
            let directory = format!("{cluster_id}/{directory}");
            aborted += self.bucket.abort_uploads(&directory).await?;
        }
        Ok(aborted)
    }

    /// Deletes the expired backups, after [`Self::write_backup`] has returned `newest`. Returns the
    /// first refusal. A backup that cannot be deleted keeps its blobs.
    pub async fn delete_expired(&self, newest: &Listed, keep_days: u32) -> Result<(), Error> {
        let all = self.own_backups(&newest.cluster_id).await?;
        // Oldest first, because their locks end first. The others are then not tried.
        for backup in retention::expired(&all, newest, keep_days)
            .into_iter()
            .rev()
        {
            self.bucket.delete(&backup.object()).await?;
        }
        Ok(())
    }

    /// Returns the blobs that no backup refers to. Fails if a backup cannot be read, because then
    /// any blob could belong to it.
    pub async fn unused_blobs(&self, newest: &Listed) -> Result<StoredBlobs, Error> {
        // Listed before the backups, so that a blob of a later backup is not among them.
        let mut blobs = self.stored_blobs(&newest.cluster_id).await?;
        let backups = self.own_backups(&newest.cluster_id).await?;
        if !backups.iter().any(|backup| backup.name == newest.name) {
            // The listing is not current.
            return Err(Error::Missing(
                self.bucket.path(&newest.object()).to_string(),
            ));
        }
        for backup in backups {
            let decode = |mut plain| Contents::decode(&mut plain);
            let contents = self.read(&backup.object(), decode).await?;
            contents.blobs.iter().for_each(|it| blobs.keep(&it.digest));
        }
        Ok(blobs)
    }

    /// Deletes all blobs that can be deleted, and returns the last refusal.
    pub async fn delete_blobs(&self, blobs: StoredBlobs) -> Result<(), Error> {
        let objects = blobs
            .objects
            .keys()
            .map(|name| format!("{}/blobs/{name}", blobs.cluster_id));
        self.delete_all(objects.collect()).await
    }

    async fn delete_all(&self, objects: Vec<String>) -> Result<(), Error> {
        let mut result = Ok(());
        for object in objects {
            match self.bucket.delete(&object).await {
                Err(refusal @ Error::Denied(_)) => result = Err(refusal),
                other => other?,
            }
        }
        result
    }

    async fn own_backups(&self, cluster_id: &str) -> Result<Vec<Listed>, Error> {
        let (mut backups, id) = (self.list_of(cluster_id).await?, self.key.id());
        backups.retain(|backup| backup.key_id() == id);
        Ok(backups)
    }
}
