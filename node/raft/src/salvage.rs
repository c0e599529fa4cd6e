//! Detects a damaged Raft log store when it is opened, and rebuilds it from the entries before the
//! damage (the intact prefix).
//!
//! The damaged files are hard-linked into a subdirectory, and a new database is written in their
//! place. The store's own directory is not renamed, because it may be a mount point. While the
//! subdirectory is called [`REBUILDING`], the new database is incomplete and the next [`open`]
//! repeats the rebuild.

mod prefix;

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use fleet_proto::internal::RaftRepair;

use super::log_store::{self, LogIo, Mark, MetaKey, Op, Rocks};
use super::storage::{open_snapshots, to_open_error};
use super::types::Vote;
use super::{OpenError, Options, codec, identity};
pub(super) use prefix::Prefix;

/// The name of the subdirectory until all files are linked into it.
const LINKING: &str = "linking";
const REBUILDING: &str = "rebuilding";
/// The final name of the subdirectory, which has the files as they were before the last repair.
const DAMAGED: &str = "damaged";

/// Opens the store, after rebuilding it if necessary.
pub(super) fn open(options: &Options) -> Result<Rocks, OpenError> {
    let io_failed = |error| to_open_error(options, error);
    let data_dir = data_dir(options)?;
    if data_dir == options.dir {
        let error = match open_intact(options) {
            Err(
                error @ (OpenError::Corrupt { .. }
                | OpenError::LostTail { .. }
                | OpenError::NoSnapshot { .. }),
            ) => error,
            other => return other,
        };
        // Change nothing unless the intact part can be read and belongs to this node.
        Prefix::read(options, &data_dir)?;
        // The mark is a separate file with the last synced index and term. Without it, the node's
        // last term is unknown, and the node could vote twice in one term.
        if Rocks::mark_in(&data_dir).map_err(io_failed)?.term == 0 {
            return Err(OpenError::Unrepairable(Box::new(error)));
        }
        tracing::error!(%error, "rebuilding the raft log from its intact part");
        link_files(&options.dir).map_err(io_failed)?;
    }
    let data_dir = options.dir.join(REBUILDING);
    let prefix = Prefix::read(options, &data_dir)?;
    rebuild(options, &prefix).map_err(io_failed)?;
    // With `None`, no snapshot has to cover deleted log entries, so this renames damaged snapshots
    // instead of failing.
    open_snapshots(options, None)?;
    replace_directory(&options.dir, REBUILDING, DAMAGED).map_err(io_failed)?;
    open_intact(options)
}

/// The longest intact prefix of this node's log. Changes nothing.
pub(super) fn longest_prefix(options: &Options) -> Result<Prefix, OpenError> {
    let current = Prefix::read(options, &data_dir(options)?)?;
    // The files kept from before the last repair can yield a longer log, if a missing snapshot has
    // been put back since.
    if current.damage.is_some()
        && let Ok(mut earlier) = Prefix::read(options, &options.dir.join(DAMAGED))
        && earlier.last > current.last
    {
        earlier.term = earlier.term.max(current.term);
        earlier.damage = current.damage;
        earlier.lost_durable_mark = current.lost_durable_mark;
        return Ok(earlier);
    }
    Ok(current)
}

/// Returns the directory with the node's data: [`REBUILDING`] during an unfinished rebuild,
/// otherwise the store's own.
fn data_dir(options: &Options) -> Result<PathBuf, OpenError> {
    [options.dir.join(REBUILDING), options.dir.clone()]
        .into_iter()
        .find(|dir| Rocks::exists(dir))
        .ok_or_else(|| identity::wiped(options))
}

fn open_intact(options: &Options) -> Result<Rocks, OpenError> {
    let io_failed = |error| to_open_error(options, error);
    let rocks = Rocks::open(&options.dir, false).map_err(io_failed)?;
    let found = log_store::summarize(&rocks).map_err(io_failed)?;
    identity::check_no_data_lost(&found, &options.dir)?;
    identity::check(identity::read(&rocks).map_err(io_failed)?, options)?;
    // Read the whole log to find damage: RocksDB skips zeroed blocks of its write-ahead log
    // silently, and verifies the checksums of a table only when it is read.
    let purged = log_store::log_id(&rocks, MetaKey::Purged).map_err(io_failed)?;
    prefix::scan(&rocks, purged, u64::MAX, |_| Ok(())).map_err(io_failed)?;
    open_snapshots(options, found.purged_index)?;
    Ok(rocks)
}

fn rebuild(options: &Options, prefix: &Prefix) -> io::Result<()> {
    for file in files(&options.dir)? {
        fs::remove_file(file.path())?;
    }
    let rocks = Rocks::open(&options.dir, true)?;
    let repair = RaftRepair {
        term: prefix.term,
        reason: prefix
            .damage
            .clone()
            .unwrap_or_else(|| "data before the snapshot is unreadable".to_owned()),
        lost: prefix.lost_durable_mark,
    };
    // The new term is above that of every vote that the node may have lost. The vote is for node 0,
    // which does not exist, so any candidate of the new term ranks higher.
    let term = prefix.term + 1;
    let mut ops = vec![
        Op::put_vote(&Vote::new(term, 0)),
        Op::PutMeta(MetaKey::Repair, codec::to_value(&repair)),
    ];
    for (key, id) in [
        (MetaKey::Purged, prefix.snapshot_end()),
        (MetaKey::Committed, prefix.committed),
    ] {
        ops.extend(id.map(|id| Op::put_log_id(key, &id)));
    }
    rocks.write(ops)?;
    identity::write(&rocks, &options.cluster_id, options.node_id)?;
    prefix.for_each(|entry| rocks.write(vec![Op::put_entry(&entry)]))?;
    rocks.sync()?;
    let index = prefix.last_index();
    rocks.write_mark(Mark { index, term })
}

fn link_files(dir: &Path) -> io::Result<()> {
    let links = dir.join(LINKING);
    remove_directory(&links)?;
    fs::create_dir(&links)?;
    for file in files(dir)? {
        fs::hard_link(file.path(), links.join(file.file_name()))?;
    }
    File::open(&links)?.sync_all()?;
    replace_directory(dir, LINKING, REBUILDING)
}

fn files(dir: &Path) -> io::Result<Vec<fs::DirEntry>> {
    let mut entries = fs::read_dir(dir)?.collect::<io::Result<Vec<_>>>()?;
    entries.retain(|entry| entry.path().is_file());
    Ok(entries)
}

fn replace_directory(parent: &Path, from: &str, to: &str) -> io::Result<()> {
    remove_directory(&parent.join(to))?;
    fs::rename(parent.join(from), parent.join(to))?;
    File::open(parent)?.sync_all()
}

fn remove_directory(dir: &Path) -> io::Result<()> {
    match fs::remove_dir_all(dir) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        result => result,
    }
}
