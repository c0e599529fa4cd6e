//! Sequences of messages in temporary files, and an external merge sort for them.

use std::{
    fs::File,
    io::{self, BufRead, BufReader, BufWriter, Read, Write},
    marker::PhantomData,
    ops::Range,
    os::unix::fs::FileExt as _,
    path::Path,
    sync::Arc,
};

use fleet_wire::Wire;
use itertools::Itertools as _;
use rustix::fs::MemfdFlags;

use crate::{error::invalid, space};

/// Leaves room for a block, and for many extended attributes of the largest size.
const MAX_FRAME: usize = 16 << 20;

/// How much a [`Sorter`] sorts in memory. Tests use a small value so that they merge runs too.
const RUN_BYTES: usize = if cfg!(test) { 1 << 10 } else { 4 << 20 };

const BUFFER: u64 = 16 << 10;

/// Enough for the listings and the index of a million files.
const SCRATCH_BYTES: u64 = 512 << 20;

/// Writes bytes after their length.
pub(super) fn write_frame(output: &mut impl Write, bytes: &[u8]) -> io::Result<()> {
    if bytes.len() > MAX_FRAME {
        return Err(invalid("the attributes of a file exceed 16 MiB"));
    }
    output.write_all(&(bytes.len() as u32).to_le_bytes())?;
    output.write_all(bytes)
}

/// Returns `None` at the end of the input.
pub(super) fn read_frame(input: &mut impl BufRead) -> io::Result<Option<Vec<u8>>> {
    if input.fill_buf()?.is_empty() {
        return Ok(None);
    }
    let mut length = [0; 4];
    input.read_exact(&mut length)?;
    let length @ ..=MAX_FRAME = u32::from_le_bytes(length) as usize else {
        return Err(invalid("a message is too long"));
    };
    let mut bytes = vec![0; length];
    input.read_exact(&mut bytes)?;
    Ok(Some(bytes))
}

pub(super) fn decode<T: Wire>(bytes: &[u8]) -> io::Result<T> {
    T::decode(bytes).map_err(|error| invalid(format!("a message is malformed: {error}")))
}

/// An unnamed file that is written at its end and read anywhere.
pub(super) struct Scratch {
    writer: BufWriter<File>,
    reader: Arc<File>,
    length: u64,
}

impl Scratch {
    /// Uses memory if the disk is nearly full, because that is a reason to move a volume away.
    pub(super) fn new(directory: &Path) -> io::Result<Self> {
        let file = match space::measure(directory)?.free_bytes {
            ..SCRATCH_BYTES => rustix::fs::memfd_create("copy", MemfdFlags::CLOEXEC)?.into(),
            _ => tempfile::tempfile_in(directory)?,
        };
        Ok(Self {
            reader: Arc::new(file.try_clone()?),
            writer: BufWriter::with_capacity(BUFFER as usize, file),
            length: 0,
        })
    }

    pub(super) fn len(&self) -> u64 {
        self.length
    }

    /// Reads bytes that have been flushed.
    pub(super) fn read(&self, range: Range<u64>) -> BufReader<Section> {
        let capacity = (range.end - range.start).min(BUFFER) as usize;
        BufReader::with_capacity(capacity, Section(self.reader.clone(), range))
    }
}

impl Write for Scratch {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let written = self.writer.write(bytes)?;
        self.length += written as u64;
        Ok(written)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.writer.flush()
    }
}

/// The unread part of a range of a file.
pub(super) struct Section(Arc<File>, Range<u64>);

impl Read for Section {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let Self(file, range) = self;
        let length = (range.end - range.start).min(buffer.len() as u64);
        file.read_exact_at(&mut buffer[..length as usize], range.start)?;
        range.start += length;
        Ok(length as usize)
    }
}

/// A sequence of messages that can be read several times.
pub(super) struct Spool<T>(Scratch, PhantomData<T>);

impl<T: Wire> Spool<T> {
    pub(super) fn new(directory: &Path) -> io::Result<Self> {
        Ok(Self(Scratch::new(directory)?, PhantomData))
    }

    pub(super) fn push(&mut self, message: &T) -> io::Result<()> {
        write_frame(&mut self.0, &message.encode())
    }

    /// Returns the position of the next message.
    pub(super) fn len(&self) -> u64 {
        self.0.len()
    }

    pub(super) fn read(&mut self) -> io::Result<impl Iterator<Item = io::Result<T>> + use<T>> {
        self.read_from(0)
    }

    pub(super) fn read_from(
        &mut self,
        position: u64,
    ) -> io::Result<impl Iterator<Item = io::Result<T>> + use<T>> {
        self.0.flush()?;
        let mut input = self.0.read(position..self.0.len());
        let frames = std::iter::from_fn(move || read_frame(&mut input).transpose());
        Ok(frames.map(|frame| decode(&frame?)))
    }
}

/// A sort key and an encoded message.
type Item = (Vec<u8>, Vec<u8>);

/// Sorts messages by a key.
pub(super) struct Sorter<T> {
    unsorted: Vec<Item>,
    unsorted_bytes: usize,
    file: Scratch,
    /// The sorted parts of `file`.
    runs: Vec<Range<u64>>,
    message: PhantomData<T>,
}

impl<T: Wire> Sorter<T> {
    pub(super) fn new(directory: &Path) -> io::Result<Self> {
        Ok(Self {
            unsorted: Vec::new(),
            unsorted_bytes: 0,
            file: Scratch::new(directory)?,
            runs: Vec::new(),
            message: PhantomData,
        })
    }

    pub(super) fn push(&mut self, key: Vec<u8>, message: &T) -> io::Result<()> {
        let message = message.encode();
        self.unsorted_bytes += size_of::<Item>() + key.capacity() + message.capacity();
        self.unsorted.push((key, message));
        if self.unsorted_bytes > RUN_BYTES {
            self.write_run()?;
        }
        Ok(())
    }

    fn write_run(&mut self) -> io::Result<()> {
        let start = self.file.len();
        self.unsorted.sort_unstable();
        for (key, message) in self.unsorted.drain(..) {
            write_frame(&mut self.file, &key)?;
            write_frame(&mut self.file, &message)?;
        }
        self.unsorted_bytes = 0;
        self.runs.push(start..self.file.len());
        self.file.flush()
    }

    pub(super) fn finish(mut self) -> io::Result<impl Iterator<Item = io::Result<T>>> {
        self.write_run()?;
        let runs = self.runs.into_iter().map(move |run| {
            let mut input = self.file.read(run);
            std::iter::from_fn(move || read_item(&mut input).transpose())
        });
        // An error comes first, so that no message is returned in place of one that is unreadable.
        let merged = runs.kmerge_by(|a: &io::Result<Item>, b: &io::Result<Item>| {
            a.as_ref().ok() < b.as_ref().ok()
        });
        Ok(merged.map(|item| decode(&item?.1)))
    }
}

fn read_item(input: &mut impl BufRead) -> io::Result<Option<Item>> {
    Ok(read_frame(input)?.zip(read_frame(input)?))
}
