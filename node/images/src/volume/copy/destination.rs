//! The receiving side of a copy.

use std::{
    fs::{self, File},
    io::{self, Write as _},
    os::unix::fs::MetadataExt as _,
    path::Path,
    sync::mpsc::{self, RecvTimeoutError},
    time::Duration,
};

use super::{
    CopyError, Link, Pass, Progress,
    blocks::{BLOCK, Blocks},
    editor::{self, Editor},
    listing::{self, Digests, Kind, as_path, split},
    protocol::{Begin, Change, Put, Receiver, Reply, Sender},
};
use crate::{error::invalid, space, tree};

/// A file in [`Target::state`] with the version of the source at the final pass.
const RECEIPT: &str = "copied";

const WRITEBACK_INTERVAL: Duration = Duration::from_secs(1);

/// The directories of a volume. If a copy is written there, no other process may use them.
#[derive(Clone, Copy)]
pub struct Target<'a> {
    /// The directory of the files. A pass also creates a directory next to it.
    pub root: &'a Path,
    /// A directory for temporary files and for a receipt, which must stay with the volume.
    pub state: &'a Path,
}

/// The state of the receiving side between passes. Without it, a pass reads all files on both sides.
#[derive(Default)]
pub struct Destination {
    /// The id of the last pass and the seal that it left, if it was complete.
    previous: Option<(u64, u64)>,
}

/// Answers a pass for a destination that is a volume already. The source then succeeds if it repeats
/// the final pass that made this volume, and has not changed since.
pub fn confirm(state: &Path, link: Link<'_>) -> Result<(), CopyError> {
    Receiver::new(link.input)?.receive::<Begin>()?;
    let receipt = fs::read_to_string(state.join(RECEIPT)).unwrap_or_default();
    let (mut output, version) = (Sender::new(link.output)?, receipt.parse().ok());
    output.send(&Reply::Published { version })?;
    Ok(output.flush()?)
}

impl Destination {
    /// Receives a pass, verifies the result and syncs it. Returns the kind of the pass.
    pub fn pass(&mut self, target: Target<'_>, link: Link<'_>) -> Result<Pass, CopyError> {
        let (mut input, mut output) = (Receiver::new(link.input)?, Sender::new(link.output)?);
        let begin: Begin = input.receive()?;
        let previous = self.previous.take();
        let previous = previous.filter(|(pass, _)| Some(*pass) == begin.previous);
        let seal = match previous {
            Some((_, seal)) => output.send(&Reply::Unchanged).map(|()| seal)?,
            None => send_inventory(target, begin.seed, &mut output, link.progress)?,
        };
        output.flush()?;
        let mut changes = Changes {
            editor: Editor::new(target.root, seal, previous.is_some())?,
            input: &mut || input.receive(),
            reserve: Reserve::of(target)?,
            seed: begin.seed,
            progress: link.progress,
            buffer: vec![0; BLOCK],
        };
        let digests = match previous {
            Some(_) => changes.apply_all()?,
            None => with_writeback(target.root, || changes.apply_all())?,
        };
        let mut editor = changes.editor;
        editor.finish()?;
        let seal = editor.seal;
        std::thread::scope(|scope| {
            let sync = scope.spawn(|| editor.sync());
            let verified = verify(target, digests, Some(seal), link.progress);
            let synced = sync
                .join()
                .unwrap_or_else(|it| std::panic::resume_unwind(it));
            verified.and(synced)
        })?;
        self.previous = Some((begin.pass, seal));
        if !begin.is_final {
            return Ok(Pass::Live);
        }
        let Change::Commit(version) = input.receive()? else {
            return Err(unexpected().into());
        };
        let mut receipt = File::create(target.state.join(RECEIPT))?;
        write!(receipt, "{version}")?;
        receipt.sync_all()?;
        File::open(target.state)?.sync_all()?;
        Ok(Pass::Final)
    }
}

/// Runs `work` while its writes go to disk. The kernel would let gigabytes accumulate, and the link
/// would be idle during the sync at the end.
pub(super) fn with_writeback<T>(
    root: &Path,
    work: impl FnOnce() -> io::Result<T>,
) -> io::Result<T> {
    let (root, (running, ended)) = (File::open(root)?, mpsc::channel::<()>());
    std::thread::scope(|scope| {
        scope.spawn(move || {
            while ended.recv_timeout(WRITEBACK_INTERVAL) == Err(RecvTimeoutError::Timeout) {
                // The sync at the end has another descriptor, which gets the error too.
                let _ = rustix::fs::syncfs(&root);
            }
        });
        let _running = running;
        work()
    })
}

/// Sends all entries with the hashes of their blocks. Returns the seal of the tree.
pub(super) fn send_inventory(
    target: Target<'_>,
    seed: u64,
    output: &mut Sender<'_>,
    progress: &Progress,
) -> io::Result<u64> {
    let mut listing = listing::list(target.root, target.state, progress)?;
    let (root, mut buffer) = (File::open(target.root)?, vec![0; BLOCK]);
    for record in listing.records.read()? {
        let record = record?;
        let (entry, stored_bytes) = (record.entry, record.stored_bytes);
        if entry.size > 0 {
            let (directory, name) = split(&entry.path);
            let directory = tree::open_directory(&root, as_path(directory))?;
            let handle = tree::open_entry(&directory, as_path(name).as_os_str())?;
            let file = File::open(tree::stable_path(&handle))?;
            let mut blocks = Blocks::new(&file, entry.size, seed, &mut buffer);
            while let Some((block, _)) = blocks.next()? {
                output.send(&Reply::Block(block))?;
                progress.step()?;
            }
        }
        output.send(&Reply::Entry {
            entry,
            stored_bytes,
        })?;
        progress.step()?;
    }
    output.send(&Reply::EndOfInventory)?;
    Ok(listing.seal)
}

pub(super) fn verify(
    target: Target<'_>,
    expected: Digests,
    seal: Option<u64>,
    progress: &Progress,
) -> io::Result<()> {
    let found = listing::list(target.root, target.state, progress)?;
    let problem = if found.digests.layout != expected.layout {
        "names, sizes, times or links differ from the source"
    } else if found.digests.access != expected.access && rustix::process::geteuid().is_root() {
        "owners or modes differ from the source"
    } else if seal.is_some_and(|it| it != found.seal) {
        "another process has changed a file at the destination"
    } else {
        return Ok(());
    };
    Err(CopyError::Mismatch(problem.to_owned()).into())
}

/// Applies the changes of one pass.
pub(super) struct Changes<'a> {
    pub(super) editor: Editor,
    pub(super) input: &'a mut dyn FnMut() -> io::Result<Change>,
    pub(super) reserve: Reserve<'a>,
    pub(super) seed: u64,
    pub(super) progress: &'a Progress,
    pub(super) buffer: Vec<u8>,
}

impl Changes<'_> {
    /// Returns the digests that the tree must then have.
    pub(super) fn apply_all(&mut self) -> io::Result<Digests> {
        loop {
            self.progress.step()?;
            let change = (self.input)()?;
            let (path, applied) = match &change {
                Change::Verify(digests) => return Ok(*digests),
                Change::Grow(bytes) => {
                    self.reserve.ensure_space(*bytes)?;
                    continue;
                }
                Change::Remove(path) => (path, self.editor.remove(path)),
                Change::SetAside { path, number } => (path, self.editor.set_aside(path, *number)),
                Change::Put(put) => (&put.entry.path, self.put(put)),
                _ => return Err(unexpected()),
            };
            applied.map_err(|error| match tree::add_path(as_path(path), error) {
                error if error.kind() == io::ErrorKind::NotFound => {
                    CopyError::Mismatch(error.to_string()).into()
                }
                error => error,
            })?;
        }
    }

    fn put(&mut self, put: &Put) -> io::Result<()> {
        self.reserve.ensure_space(0)?;
        if put.entry.kind != Kind::File {
            return self.editor.put(put);
        }
        let (file, size) = (self.editor.open(put)?, put.entry.size);
        // Returns the length of the block at `offset`.
        let length_at = |offset: u64| match size.checked_sub(offset) {
            Some(rest) if offset.is_multiple_of(BLOCK as u64) => {
                Ok(rest.min(BLOCK as u64) as usize)
            }
            _ => Err(unexpected()),
        };
        let mut blocks = Blocks::new(&file, size, self.seed, &mut self.buffer);
        let digest = loop {
            self.progress.step()?;
            match (self.input)()? {
                Change::Block { offset, data } if data.len() == length_at(offset)? => {
                    // Repeated for each block, because other processes write to the disk too.
                    if offset > 0 {
                        self.reserve.ensure_space(0)?;
                    }
                    editor::write(&file, offset, &data, put.is_sparse)?;
                }
                Change::Hole(offset) => editor::punch(&file, offset, length_at(offset)?)?,
                Change::Reached(offset) => read_back(&mut blocks, offset, self.progress)?,
                Change::Close(digest) => break digest,
                _ => return Err(unexpected()),
            }
        };
        read_back(&mut blocks, size, self.progress)?;
        if blocks.digest != digest {
            let path = as_path(&put.entry.path);
            return Err(CopyError::Mismatch(format!("{path:?} differs from the source")).into());
        }
        self.editor.close(file, put)
    }
}

/// The directory in which the node's reserve must stay free. `None` if the volume has a file system
/// of its own, which it may fill.
#[derive(Clone, Copy)]
pub(super) struct Reserve<'a>(pub(super) Option<&'a Path>);

impl<'a> Reserve<'a> {
    pub(super) fn of(Target { root, state }: Target<'a>) -> io::Result<Self> {
        let is_on_node_disk = root.metadata()?.dev() == state.metadata()?.dev();
        Ok(Self(is_on_node_disk.then_some(state)))
    }

    pub(super) fn ensure_space(self, bytes: u64) -> io::Result<()> {
        let result = self.0.map_or(Ok(()), |path| space::ensure(path, bytes));
        result.map_err(io::Error::other)
    }
}

fn read_back(blocks: &mut Blocks<'_>, end: u64, progress: &Progress) -> io::Result<()> {
    while blocks.next_before(end)?.is_some() {
        progress.step()?;
    }
    Ok(())
}

pub(super) fn unexpected() -> io::Error {
    invalid("the source has sent an unexpected message")
}
