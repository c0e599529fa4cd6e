//! Unpacked artefacts or image layers: one directory per digest, shared read-only by frontends.
//!
//! A directory under a digest's name is complete: it gets the name when it is, and loses it
//! before the first file is removed. Where the bytes come from is the [`Source`]'s business.

mod layers;
mod source;

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, SystemTime};

use fleet_images::space;
use fleet_model::ids::Digest;

use super::assignment::Artefact;
use super::hands::FetchError;

pub(crate) use self::{layers::Layers, source::Holders};

/// How long an artefact that nobody uses any more is kept: a release that was just unloaded is
/// often loaded again.
const KEPT_UNUSED: Duration = Duration::from_secs(3600);

/// Above the first percentage of disk use, unused entries are removed early, until use is below the
/// second. These are the defaults of the kubelet.
const DISK_HIGH: u64 = 85;
const DISK_LOW: u64 = 80;

/// Protects an entry that was provided after the list of those in use was made.
const KEPT_AT_LEAST: Duration = Duration::from_secs(120);

const REMOVED: &str = ".removed-";

/// Where an artefact's content comes from.
pub(crate) trait Source: Send + Sync + 'static {
    /// How many digits of the digest name a directory.
    const NAME_LENGTH: usize = 64;
    const KEPT_UNUSED: Duration = KEPT_UNUSED;

    /// Makes `directory`, complete or not at all, from the artefact.
    fn unpack(
        &self,
        artefact: &Artefact,
        directory: &Path,
    ) -> impl Future<Output = Result<(), FetchError>> + Send;
}

pub(crate) struct Artefacts<S> {
    root: PathBuf,
    source: S,
    /// One at a time per digest.
    turns: Mutex<BTreeMap<PathBuf, Arc<tokio::sync::Mutex<()>>>>,
}

impl<S: Source> Artefacts<S> {
    /// Opens the cache and removes what a crash left half unpacked or half removed.
    pub(crate) fn open(root: PathBuf, source: S) -> io::Result<Self> {
        std::fs::create_dir_all(&root)?;
        for entry in std::fs::read_dir(&root)? {
            let entry = entry?;
            if entry.file_name().to_string_lossy().starts_with('.') {
                std::fs::remove_dir_all(entry.path())?;
            }
        }
        Ok(Self {
            root,
            source,
            turns: Mutex::default(),
        })
    }

    /// Where an artefact lies once it was provided.
    pub(crate) fn directory(&self, digest: &Digest) -> PathBuf {
        self.root.join(&digest.as_str()[..S::NAME_LENGTH])
    }

    /// Sees to it that the artefact is there. Many may ask for the same one: it is fetched once.
    pub(crate) async fn provide(&self, artefact: &Artefact) -> Result<(), FetchError> {
        let directory = self.directory(&artefact.digest);
        let turn = self.turn(&directory);
        let _mine = turn.lock().await;
        if !directory.is_dir() {
            self.source.unpack(artefact, &directory).await?;
        }
        touch(&directory, SystemTime::now());
        Ok(())
    }

    /// Removes what is not in use and was not lately, as far as earlier calls have seen.
    pub(crate) async fn collect(
        &self,
        in_use: &BTreeSet<Digest>,
        now: SystemTime,
    ) -> io::Result<()> {
        let percent_used = || {
            let disk = space::measure(&self.root)?;
            Ok(disk.total_bytes.saturating_sub(disk.free_bytes) / (disk.total_bytes / 100).max(1))
        };
        self.collect_with(in_use, now, percent_used).await
    }

    async fn collect_with(
        &self,
        in_use: &BTreeSet<Digest>,
        now: SystemTime,
        percent_used: impl Fn() -> io::Result<u64>,
    ) -> io::Result<()> {
        let in_use: BTreeSet<_> = in_use.iter().map(|digest| self.directory(digest)).collect();
        let mut unused = Vec::new();
        for entry in std::fs::read_dir(&self.root)? {
            let entry = entry?;
            let name = entry.file_name().to_string_lossy().into_owned();
            if in_use.contains(&entry.path()) {
                touch(&entry.path(), now);
            } else if name.len() == S::NAME_LENGTH && !name.starts_with('.') {
                unused.push((entry.metadata()?.modified()?, name));
            }
        }
        unused.sort();
        let filling = percent_used()? >= DISK_HIGH;
        for (_, name) in unused {
            let kept = match filling && percent_used()? >= DISK_LOW {
                true => KEPT_AT_LEAST,
                false => S::KEPT_UNUSED,
            };
            let directory = self.root.join(&name);
            let turn = self.turn(&directory);
            let Ok(_mine) = turn.try_lock() else { continue };
            // Read again under the lock: it may have been provided since.
            let used = directory.metadata()?.modified()?;
            if now.duration_since(used).unwrap_or(Duration::ZERO) < kept {
                continue;
            }
            let removed = self.root.join(format!("{REMOVED}{name}"));
            std::fs::rename(&directory, &removed)?;
            File::open(&self.root)?.sync_all()?;
            tokio::fs::remove_dir_all(&removed).await?;
            tracing::info!(directory = %directory.display(), "removed: no frontend uses it");
        }
        Ok(())
    }

    fn turn(&self, directory: &Path) -> Arc<tokio::sync::Mutex<()>> {
        let mut turns = self.turns.lock().unwrap_or_else(PoisonError::into_inner);
        turns.retain(|other, turn| other == directory || Arc::strong_count(turn) > 1);
        turns.entry(directory.to_owned()).or_default().clone()
    }
}

/// Notes when an artefact was last used; only cleaning up reads it, so failing is no failure.
fn touch(directory: &Path, now: SystemTime) {
    let _ = File::open(directory).and_then(|dir| dir.set_modified(now));
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use std::sync::atomic::{AtomicUsize, Ordering};

    use super::*;
    use crate::assignment::testing::assignment;

    #[derive(Default)]
    struct Counting(AtomicUsize);

    impl Source for Arc<Counting> {
        async fn unpack(&self, _: &Artefact, directory: &Path) -> Result<(), FetchError> {
            let attempt = self.0.fetch_add(1, Ordering::SeqCst);
            tokio::task::yield_now().await;
            if attempt == 0 {
                return Err(FetchError {
                    reason: "no holder".into(),
                    hopeless: false,
                });
            }
            std::fs::create_dir(directory).unwrap();
            Ok(())
        }
    }

    #[tokio::test]
    async fn many_who_ask_at_once_fetch_once() {
        let dir = tempfile::tempdir().unwrap();
        let source = Arc::new(Counting::default());
        let cache = Artefacts::open(dir.path().join("cache"), source.clone()).unwrap();
        let artefact = assignment(1).artefact;
        let all = futures::future::join_all((0..8).map(|_| cache.provide(&artefact))).await;
        assert_eq!(
            all.iter().filter(|result| result.is_err()).count(),
            1,
            "the first failed"
        );
        assert_eq!(
            source.0.load(Ordering::SeqCst),
            2,
            "and the second did it for all others"
        );
        assert!(cache.directory(&artefact.digest).is_dir());
    }

    #[tokio::test]
    async fn only_what_is_neither_used_nor_young_is_removed() {
        let dir = tempfile::tempdir().unwrap();
        let source = Arc::new(Counting::default());
        let _ = source.0.fetch_add(1, Ordering::SeqCst);
        let cache = Artefacts::open(dir.path().to_owned(), source.clone()).unwrap();
        let artefact = assignment(1).artefact;
        cache.provide(&artefact).await.unwrap();
        let there = || cache.directory(&artefact.digest).is_dir();
        let now = SystemTime::now();
        let later = now + KEPT_UNUSED + Duration::from_secs(1);
        let used = BTreeSet::from([artefact.digest.clone()]);
        cache.collect(&BTreeSet::new(), now).await.unwrap();
        assert!(there(), "young");
        cache.collect(&used, later).await.unwrap();
        assert!(there(), "used");
        cache.collect(&BTreeSet::new(), later).await.unwrap();
        assert!(there(), "used a moment ago");
        let later = later + KEPT_UNUSED;
        cache.collect(&BTreeSet::new(), later).await.unwrap();
        assert!(!there(), "neither");
        assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), 0);
    }

    #[tokio::test]
    async fn a_filling_disk_loses_the_oldest_unused_entries() {
        let dir = tempfile::tempdir().unwrap();
        let cache = Artefacts::open(dir.path().to_owned(), Arc::new(Counting::default())).unwrap();
        let now = SystemTime::now();
        let digests = [50_u8, 40, 30, 20, 1].map(|minutes| {
            let digest = fleet_blobs::digest::of(&[minutes]);
            std::fs::create_dir(cache.directory(&digest)).unwrap();
            touch(
                &cache.directory(&digest),
                now - Duration::from_secs(60) * minutes.into(),
            );
            digest
        });
        let there = || {
            digests
                .each_ref()
                .map(|digest| cache.directory(digest).is_dir())
        };
        let in_use = BTreeSet::from([digests[0].clone()]);
        cache.collect_with(&in_use, now, || Ok(84)).await.unwrap();
        assert_eq!(there(), [true; 5]);
        let percent = || Ok(66 + 4 * std::fs::read_dir(dir.path())?.count() as u64);
        cache.collect_with(&in_use, now, percent).await.unwrap();
        assert_eq!(there(), [true, false, false, true, true]);
        cache.collect_with(&in_use, now, || Ok(99)).await.unwrap();
        assert_eq!(there(), [true, false, false, false, true]);
    }

    #[tokio::test]
    async fn an_interrupted_removal_is_finished() {
        let dir = tempfile::tempdir().unwrap();
        let left = dir.path().join(format!("{REMOVED}x/y"));
        std::fs::create_dir_all(&left).unwrap();
        Artefacts::open(dir.path().to_owned(), Arc::new(Counting::default())).unwrap();
        assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), 0);
    }
}
