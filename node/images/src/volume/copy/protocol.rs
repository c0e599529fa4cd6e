//! The messages of a pass. Each direction is a zstd stream of messages, each after its length.
//!
//! 1. The source sends [`Begin`].
//! 2. The destination sends a [`Reply`], or its whole inventory.
//! 3. The source sends [`Change`]s: all removals, so that their space is free, and then the entries
//!    that are new or have changed, in the order of their paths.
//!
//! In a round of a mirror, step 2 covers all its volumes, and step 3 is repeated for each part.
//!
//! Nodes of different versions exchange these, so docs/formats.md applies.

use std::io::{self, BufReader, BufWriter, Read, Write};

use fleet_wire::Wire;

use super::{
    CopyError,
    blocks::BlockHash,
    listing::{Digests, Entry},
    spool::{Spool, decode, read_frame, write_frame},
};
use crate::stream::BUFFER;

/// The fastest of the regular levels. It passes incompressible data on at little cost.
const ZSTD_LEVEL: i32 = 1;

#[derive(Debug, Default, Wire)]
pub(super) struct Begin {
    /// A random id of this pass.
    #[wire(1)]
    pub(super) pass: u64,
    /// The pass whose index the source has.
    #[wire(2)]
    pub(super) previous: Option<u64>,
    /// For the hashes of blocks.
    #[wire(3)]
    pub(super) seed: u64,
    #[wire(4)]
    pub(super) is_final: bool,
}

#[derive(Debug, Wire)]
pub(super) enum Reply {
    /// The destination is as [`Begin::previous`] has left it.
    #[wire(1)]
    Unchanged,
    /// The destination is a volume already. The source had this version when it was copied.
    #[wire(2)]
    Published {
        #[wire(1)]
        version: Option<u64>,
    },
    /// Part of the inventory. It follows the blocks of its file.
    #[wire(3)]
    Entry {
        #[wire(1)]
        entry: Entry,
        #[wire(2)]
        stored_bytes: u64,
    },
    #[wire(4)]
    Block(BlockHash),
    #[wire(5)]
    EndOfInventory,
}

#[derive(Debug, Wire)]
pub(super) enum Change {
    /// Announces how much more space the destination will need.
    #[wire(1)]
    Grow(u64),
    #[wire(2)]
    Remove(Vec<u8>),
    /// Moves a file out of the tree, until a [`Put`] names its number.
    #[wire(3)]
    SetAside {
        #[wire(1)]
        path: Vec<u8>,
        #[wire(2)]
        number: u64,
    },
    /// For a file, its changed blocks and [`Change::Close`] follow.
    #[wire(4)]
    Put(Put),
    #[wire(5)]
    Block {
        #[wire(1)]
        offset: u64,
        #[wire(2)]
        data: Vec<u8>,
    },
    /// Turns the block at this offset into a hole.
    #[wire(6)]
    Hole(u64),
    /// Has the digest of all blocks of the file.
    #[wire(7)]
    Close(u64),
    /// Follows the last change.
    #[wire(8)]
    Verify(Digests),
    /// Ends a final pass. It confirms that the source, which has this version, has not changed.
    /// It also ends a round, and then has its id.
    #[wire(9)]
    Commit(u64),
    /// The file is complete up to this offset, so the destination can read it back that far while
    /// the source reads on.
    #[wire(10)]
    Reached(u64),
    /// Begins a part of a round. Unless it covers the whole volume, its digests are of no use.
    #[wire(11)]
    Part {
        /// The position in the list of the mirror's volumes.
        #[wire(1)]
        volume: u32,
        #[wire(2)]
        is_whole: bool,
    },
}

/// Creates an entry, or updates a file or a directory.
#[derive(Debug, Default, Wire)]
pub(super) struct Put {
    #[wire(1)]
    pub(super) entry: Entry,
    #[wire(2)]
    pub(super) xattrs: Vec<(String, Vec<u8>)>,
    /// The file that was set aside and is renamed to this path.
    #[wire(3)]
    pub(super) renamed: Option<u64>,
    /// Whether zeros in the file's blocks become holes.
    #[wire(4)]
    pub(super) is_sparse: bool,
}

/// Where changes go.
pub(super) trait Sink {
    fn send(&mut self, change: &Change) -> io::Result<()>;
    fn flush(&mut self) -> io::Result<()>;
}

impl Sink for Sender<'_> {
    fn send(&mut self, change: &Change) -> io::Result<()> {
        Sender::send(self, change)
    }

    fn flush(&mut self) -> io::Result<()> {
        Sender::flush(self)
    }
}

impl Sink for Spool<Change> {
    fn send(&mut self, change: &Change) -> io::Result<()> {
        self.push(change)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

pub(super) struct Sender<'a>(BufWriter<zstd::Encoder<'static, &'a mut dyn Write>>);

impl<'a> Sender<'a> {
    pub(super) fn new(output: &'a mut dyn Write) -> io::Result<Self> {
        let encoder = zstd::Encoder::new(output, ZSTD_LEVEL)?;
        Ok(Self(BufWriter::with_capacity(BUFFER, encoder)))
    }

    pub(super) fn send(&mut self, message: &impl Wire) -> io::Result<()> {
        write_frame(&mut self.0, &message.encode()).map_err(interrupted)
    }

    pub(super) fn flush(&mut self) -> io::Result<()> {
        self.0.flush().map_err(interrupted)
    }
}

pub(super) struct Receiver<'a>(BufReader<zstd::Decoder<'static, BufReader<&'a mut dyn Read>>>);

impl<'a> Receiver<'a> {
    pub(super) fn new(input: &'a mut dyn Read) -> io::Result<Self> {
        let decoder = zstd::Decoder::new(input)?;
        Ok(Self(BufReader::with_capacity(BUFFER, decoder)))
    }

    pub(super) fn receive<T: Wire>(&mut self) -> io::Result<T> {
        let frame = read_frame(&mut self.0).map_err(interrupted)?;
        decode(&frame.ok_or(CopyError::Interrupted)?)
    }
}

fn interrupted(error: io::Error) -> io::Error {
    match error.kind() {
        io::ErrorKind::InvalidData => error,
        _ => CopyError::Interrupted.into(),
    }
}
