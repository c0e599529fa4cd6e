//! The receiving side of a round. Its files are in the `state` directory of the first copy.

use std::{
    fs::{self, File},
    io::{self, BufReader, BufWriter, Seek as _, SeekFrom, Write as _},
    path::Path,
};

use fleet_wire::Wire;

use super::super::{
    CopyError, Link, Progress, Target,
    blocks::BLOCK,
    destination::{Changes, Reserve, send_inventory, unexpected, verify, with_writeback},
    editor::Editor,
    protocol::{Begin, Change, Receiver, Reply, Sender},
    spool::{decode, read_frame, write_frame},
};
use crate::{space, stream::BUFFER};

const RECEIPT: &str = "mirror";
const JOURNAL: &str = "journal";

/// What the copies are. docs/formats.md applies.
#[derive(Default, Wire)]
struct Receipt {
    /// With the journal, they have all writes before this time. `None` if they equal no instant.
    #[wire(1)]
    until: Option<u64>,
    /// Where the first part of the journal begins that is not applied and synced yet.
    #[wire(2)]
    position: Option<u64>,
    /// For the digests in the journal.
    #[wire(3)]
    seed: u64,
}

/// The state of the receiving side between rounds. Without it, a round reads all files on both sides.
#[derive(Default)]
pub struct MirrorDestination {
    previous: Option<u64>,
}

/// Completes the last round that has arrived in full. Returns its `until`, or `None` if the copies
/// equal no instant.
pub fn close(copies: &[Target<'_>]) -> Result<Option<u64>, CopyError> {
    Ok(Copies::open(copies, &Progress::default())?.receipt.until)
}

/// Records that the volume in the directory `state` is a copy with all writes before `until`. It
/// then stays complete while a round arrives.
pub fn begin_from(state: &Path, until: u64) -> io::Result<()> {
    let receipt = Receipt {
        until: Some(until),
        ..Receipt::default()
    };
    Copies {
        all: &[],
        directory: state,
        receipt,
    }
    .save()
}

impl MirrorDestination {
    /// Receives a round that has begun after the time `until`.
    pub fn round(
        &mut self,
        copies: &[Target<'_>],
        until: u64,
        link: Link<'_>,
    ) -> Result<(), CopyError> {
        let (mut input, mut output) = (Receiver::new(link.input)?, Sender::new(link.output)?);
        let (begin, progress): (Begin, _) = (input.receive()?, link.progress);
        let mut copies = Copies::open(copies, progress)?;
        let is_complete = copies.receipt.until.is_some();
        if is_complete && begin.previous.is_some() && begin.previous == self.previous {
            output.send(&Reply::Unchanged)?;
        } else {
            self.previous = None;
            for copy in copies.all {
                send_inventory(*copy, begin.seed, &mut output, progress)?;
            }
        }
        output.flush()?;
        copies.receipt.seed = begin.seed;
        let id = match is_complete {
            true => copies.write_journal(&mut input, self.previous, progress)?,
            // There is nothing to lose yet, and a journal would need the space of a second copy.
            false => with_writeback(copies.all[0].root, || {
                loop {
                    match input.receive()? {
                        Change::Commit(id) => return Ok(id),
                        part => copies.apply(&part, &mut || input.receive(), progress)?,
                    }
                }
            })?,
        };
        self.previous = None;
        copies.receipt.until = Some(until);
        copies.save()?;
        // If this fails, the next round applies the rest first.
        self.previous = Some(id);
        Ok(copies.apply_journal(progress)?)
    }
}

struct Copies<'a> {
    all: &'a [Target<'a>],
    directory: &'a Path,
    receipt: Receipt,
}

impl<'a> Copies<'a> {
    /// Applies the rest of a journal.
    fn open(all: &'a [Target<'a>], progress: &Progress) -> io::Result<Self> {
        let directory = all.first().ok_or_else(unexpected)?.state;
        let receipt = match fs::read(directory.join(RECEIPT)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Receipt::default(),
            bytes => decode(&bytes?).unwrap_or_default(),
        };
        let mut copies = Self {
            all,
            directory,
            receipt,
        };
        match copies.apply_journal(progress) {
            Err(error) if copies.receipt.until.is_some() => Err(error),
            // Such a journal is incomplete, or of no more use.
            _ => match fs::remove_file(directory.join(JOURNAL)) {
                Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
                _ => Ok(copies),
            },
        }
    }

    /// Returns the id of the round, which is `previous` if nothing has changed. Only a saved receipt
    /// makes the journal count.
    fn write_journal(
        &mut self,
        input: &mut Receiver<'_>,
        previous: Option<u64>,
        progress: &Progress,
    ) -> io::Result<u64> {
        let (mut journal, mut unchecked) = (None, usize::MAX);
        let (mut volume, mut growth) = (0, vec![0_u64; self.all.len()]);
        let id = loop {
            progress.step()?;
            let change = input.receive()?;
            match change {
                Change::Commit(id) => break id,
                Change::Part { volume: next, .. } => volume = next as usize,
                Change::Grow(bytes) => {
                    let sum = growth.get_mut(volume).ok_or_else(unexpected)?;
                    *sum = sum.saturating_add(bytes);
                }
                _ => {}
            }
            if unchecked > 16 * BLOCK {
                space::ensure(self.directory, 0).map_err(io::Error::other)?;
                unchecked = 0;
            }
            let journal = match &mut journal {
                Some(journal) => journal,
                None => {
                    let file = File::create(self.directory.join(JOURNAL))?;
                    journal.insert(BufWriter::with_capacity(BUFFER, file))
                }
            };
            let bytes = change.encode();
            unchecked += bytes.len();
            write_frame(journal, &bytes)?;
        };
        if let Some(journal) = journal.filter(|_| Some(id) != previous) {
            for (copy, bytes) in self.all.iter().zip(growth) {
                Reserve::of(*copy)?.ensure_space(bytes)?;
            }
            journal.into_inner()?.sync_all()?;
            self.receipt.position = Some(0);
        }
        Ok(id)
    }

    /// A part can be applied again after a crash, but not after a later part.
    fn apply_journal(&mut self, progress: &Progress) -> io::Result<()> {
        let Some(position) = self.receipt.position else {
            return Ok(());
        };
        let path = self.directory.join(JOURNAL);
        let mut apply_all = || {
            let mut journal = BufReader::with_capacity(BUFFER, File::open(&path)?);
            let length = journal.get_ref().metadata()?.len();
            journal.seek(SeekFrom::Start(position))?;
            while self.receipt.position.is_some() {
                let mut next = || decode(&read_frame(&mut journal)?.ok_or_else(unexpected)?);
                self.apply(&next()?, &mut next, progress)?;
                self.receipt.position = Some(journal.stream_position()?).filter(|it| *it < length);
                self.save()?;
            }
            io::Result::Ok(())
        };
        match apply_all().map_err(CopyError::from) {
            Ok(()) => fs::remove_file(path),
            Err(CopyError::Files(error)) if !error.is_invalid() => {
                Err(CopyError::Files(error).into())
            }
            Err(CopyError::Interrupted) => Err(CopyError::Interrupted.into()),
            Err(damage) => {
                (self.receipt.until, self.receipt.position) = (None, None);
                self.save()?;
                Err(damage.into())
            }
        }
    }

    fn apply(
        &self,
        part: &Change,
        input: &mut dyn FnMut() -> io::Result<Change>,
        progress: &Progress,
    ) -> io::Result<()> {
        let Change::Part { volume, is_whole } = *part else {
            return Err(unexpected());
        };
        let copy = *self.all.get(volume as usize).ok_or_else(unexpected)?;
        let has_journal = self.receipt.position.is_some();
        let mut changes = Changes {
            editor: Editor::new(copy.root, 0, has_journal)?,
            input,
            // A journal that counts must be applied, even at the cost of the reserve.
            reserve: Reserve(Reserve::of(copy)?.0.filter(|_| !has_journal)),
            seed: self.receipt.seed,
            progress,
            buffer: vec![0; BLOCK],
        };
        let digests = changes.apply_all()?;
        changes.editor.finish()?;
        if is_whole {
            verify(copy, digests, None, progress)?;
        }
        changes.editor.sync()
    }

    fn save(&self) -> io::Result<()> {
        let temporary = self.directory.join(RECEIPT).with_extension("new");
        let mut file = File::create(&temporary)?;
        file.write_all(&self.receipt.encode())?;
        file.sync_all()?;
        fs::rename(temporary, self.directory.join(RECEIPT))?;
        File::open(self.directory)?.sync_all()
    }
}
