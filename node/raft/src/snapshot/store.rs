//! The directory of snapshot files, which tracks the current snapshot.

use std::fs::{self, File, Permissions};
use std::io::{self, BufReader, BufWriter};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use fleet_proto::internal::RaftSnapshotHeader;
use tempfile::NamedTempFile;

use super::{SnapshotError, SnapshotFile};
use crate::codec;
use crate::framed::{Reader, Writer};
use crate::machine::SnapshotView;
use crate::types::SnapshotMeta;

const SUFFIX: &str = ".snap";
const TEMPORARY_SUFFIX: &str = ".tmp";
/// The extension that a damaged snapshot gets if replaying the log can replace it.
const DAMAGED_EXTENSION: &str = "damaged";

/// The snapshots of one node. Clones share it.
#[derive(Debug, Clone)]
pub(crate) struct SnapshotDir {
    inner: Arc<Inner>,
}

#[derive(Debug)]
struct Inner {
    dir: PathBuf,
    cluster_id: String,
    current: Mutex<Option<(SnapshotMeta, SnapshotFile)>>,
}

impl SnapshotDir {
    /// Opens or creates the directory, removes unfinished files and verifies the newest snapshot.
    ///
    /// `purged` is the last purged index of the log. If it is set, replaying the log cannot replace
    /// a damaged snapshot, so that is an error. Otherwise a damaged snapshot is renamed and
    /// ignored.
    pub(crate) fn open(
        dir: &Path,
        cluster_id: &str,
        purged: Option<u64>,
    ) -> Result<Self, SnapshotError> {
        fs::create_dir_all(dir)?;
        for path in files_ending_with(dir, TEMPORARY_SUFFIX)? {
            fs::remove_file(path)?;
        }
        // `make_current` compares it with the path of a temporary file, which is absolute.
        let this = Self::empty(&std::path::absolute(dir)?, cluster_id);
        let names = files_ending_with(&this.inner.dir, SUFFIX)?;
        let newest = this.keep_newest_intact(names, purged)?;
        *this.lock() = newest;
        Ok(this)
    }

    /// Returns the newest intact snapshot in a directory, without modifying the directory.
    ///
    /// # Errors
    /// If the directory is unreadable, or all its snapshots are damaged or from another cluster.
    pub(crate) fn newest_in(
        dir: &Path,
        cluster_id: &str,
    ) -> Result<Option<(SnapshotMeta, SnapshotFile)>, SnapshotError> {
        let this = Self::empty(dir, cluster_id);
        let mut damage = None;
        for path in files_ending_with(dir, SUFFIX)?.iter().rev() {
            let file = open(path)?;
            match this.verify(&file.file) {
                Ok(meta) => return Ok(Some((meta, file))),
                Err(error) => damage = damage.or(Some(error)),
            }
        }
        damage.map_or(Ok(None), Err)
    }

    fn empty(dir: &Path, cluster_id: &str) -> Self {
        Self {
            inner: Arc::new(Inner {
                dir: dir.to_owned(),
                cluster_id: cluster_id.to_owned(),
                current: Mutex::new(None),
            }),
        }
    }

    /// The newest durable snapshot.
    pub(crate) fn current(&self) -> Option<(SnapshotMeta, SnapshotFile)> {
        self.lock().clone()
    }

    /// Writes a snapshot durably and makes it the current one, unless that is newer. If writing
    /// fails, the unfinished file is removed.
    pub(crate) fn write(
        &self,
        meta: &SnapshotMeta,
        view: &dyn SnapshotView,
    ) -> io::Result<SnapshotFile> {
        let temporary = self.temporary_file("build-")?;
        let header = codec::header_to_proto(&self.inner.cluster_id, meta);
        let mut writer = Writer::new(BufWriter::new(temporary.as_file()), &header)?;
        view.write(&mut writer)?;
        let file = writer.finish()?.into_inner();
        file.map_err(io::IntoInnerError::into_error)?.sync_all()?;
        self.publish(temporary.path(), meta)
    }

    /// Makes a verified file the current snapshot, durably. Renames a temporary file of this
    /// directory, and copies a file from elsewhere.
    pub(crate) fn make_current(
        &self,
        meta: &SnapshotMeta,
        file: &SnapshotFile,
    ) -> io::Result<SnapshotFile> {
        if file.path == self.inner.dir.join(name(meta)) {
            return Ok(file.clone());
        }
        if file.path.parent() == Some(&self.inner.dir) {
            return self.publish(&file.path, meta);
        }
        let copy = self.temporary_file("copy-")?;
        io::copy(&mut PositionedReader::new(&file.file), &mut copy.as_file())?;
        copy.as_file().sync_all()?;
        self.publish(copy.path(), meta)
    }

    /// Verifies a whole file, including its version and its cluster id.
    pub(crate) fn verify(&self, file: &File) -> Result<SnapshotMeta, SnapshotError> {
        let reader =
            Reader::<_, RaftSnapshotHeader>::new(BufReader::new(PositionedReader::new(file)))?;
        let header = reader.verify()?;
        if header.cluster_id != self.inner.cluster_id {
            return Err(SnapshotError::Foreign {
                found: header.cluster_id,
                expected: self.inner.cluster_id.clone(),
            });
        }
        codec::header_from_proto(header).map_err(|error| SnapshotError::Damaged(error.to_string()))
    }

    /// Creates an unfinished file. Dropping it removes it, because it may have filled the disk.
    /// [`Self::open`] removes those that a crash has left.
    pub(super) fn temporary_file(&self, prefix: &str) -> io::Result<NamedTempFile> {
        tempfile::Builder::new()
            .prefix(prefix)
            .suffix(TEMPORARY_SUFFIX)
            // As for any other file, the umask decides.
            .permissions(Permissions::from_mode(0o666))
            .tempfile_in(&self.inner.dir)
    }

    /// Renames a synced file to its final name, syncs the directory, and removes the older
    /// snapshot.
    fn publish(&self, temporary: &Path, meta: &SnapshotMeta) -> io::Result<SnapshotFile> {
        let path = self.inner.dir.join(name(meta));
        let mut current = self.lock();
        fs::rename(temporary, &path)?;
        File::open(&self.inner.dir)?.sync_all()?;
        let file = open(&path)?;
        let current_is_newer = current
            .as_ref()
            .is_some_and(|(current_meta, _)| current_meta.last_log_id > meta.last_log_id);
        if current_is_newer {
            // A newer snapshot was installed while this one was being written.
            fs::remove_file(&path)?;
            return Ok(file);
        }
        let older = current.replace((meta.clone(), file.clone()));
        if let Some((_, older)) = older
            && older.path != path
        {
            fs::remove_file(&older.path)?;
        }
        Ok(file)
    }

    /// Returns the newest intact snapshot of the sorted `names`, and removes the older ones.
    /// Damaged newer ones are handled as described at [`Self::open`].
    fn keep_newest_intact(
        &self,
        mut names: Vec<PathBuf>,
        purged: Option<u64>,
    ) -> Result<Option<(SnapshotMeta, SnapshotFile)>, SnapshotError> {
        let mut found = None;
        while let Some(path) = names.pop() {
            if found.is_some() {
                fs::remove_file(&path)?;
                continue;
            }
            let file = open(&path)?;
            match self.verify(&file.file) {
                Ok(meta) => found = Some((meta, file)),
                Err(error) if purged.is_some() => return Err(error),
                Err(error) => {
                    tracing::warn!(path = %path.display(), %error, "setting a damaged snapshot aside; the log is complete");
                    fs::rename(&path, path.with_extension(DAMAGED_EXTENSION))?;
                }
            }
        }
        Ok(found)
    }

    fn lock(&self) -> MutexGuard<'_, Option<(SnapshotMeta, SnapshotFile)>> {
        self.inner
            .current
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }
}

impl SnapshotFile {
    /// Returns a reader of the state, which verifies the file as it reads.
    pub(crate) fn body(&self) -> Result<impl io::Read, SnapshotError> {
        Ok(Reader::<_, RaftSnapshotHeader>::new(BufReader::new(
            PositionedReader::new(&self.file),
        ))?)
    }
}

/// The result is sorted. Names of snapshots start with the zero-padded index, so the newest is last.
fn files_ending_with(dir: &Path, suffix: &str) -> io::Result<Vec<PathBuf>> {
    let paths = fs::read_dir(dir)?.map(|entry| Ok(entry?.path()));
    let mut paths = paths.collect::<io::Result<Vec<_>>>()?;
    paths.retain(|path| path.to_string_lossy().ends_with(suffix));
    paths.sort();
    Ok(paths)
}

fn open(path: &Path) -> io::Result<SnapshotFile> {
    let file = File::open(path)?;
    let length = file.metadata()?.len();
    Ok(SnapshotFile {
        file: Arc::new(file),
        path: path.to_owned(),
        length,
    })
}

fn name(meta: &SnapshotMeta) -> String {
    let (index, term, leader) = meta.last_log_id.map_or((0, 0, 0), |id| {
        let leader = id.committed_leader_id();
        (id.index, leader.term, leader.node_id)
    });
    format!("{index:020}-{term:020}-{leader}{SUFFIX}")
}

/// Reads a shared file from its start, without changing the shared file position.
struct PositionedReader<'a> {
    file: &'a File,
    offset: u64,
}

impl<'a> PositionedReader<'a> {
    fn new(file: &'a File) -> Self {
        Self { file, offset: 0 }
    }
}

impl io::Read for PositionedReader<'_> {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        use std::os::unix::fs::FileExt;
        let read = self.file.read_at(out, self.offset)?;
        self.offset += read as u64;
        Ok(read)
    }
}
