//! Reads an archive, validates every entry and passes it to a sink.

use std::io::Read;

use fleet_images::tar_header::padding;
use tar::EntryType;

use super::{
    Error, Limits, Refusal,
    error::printable,
    header::{self, BLOCK, Header},
    meta::PendingExtensions,
    name::{self, Name},
    stream::{Body, Stream},
    tree::{Node, Tree},
};

/// Receives validated entries in archive order. A parent directory may come later or never.
pub(super) trait Sink {
    fn directory(&mut self, name: &Name) -> Result<(), Error>;
    fn file(
        &mut self,
        name: &Name,
        metadata: FileMetadata,
        body: &mut Body<'_, '_>,
    ) -> Result<(), Error>;
    fn symlink(&mut self, name: &Name, target: &[u8]) -> Result<(), Error>;
    /// `target` is a regular file that the sink has already received.
    fn hard_link(&mut self, name: &Name, target: &Name) -> Result<(), Error>;
}

/// The metadata that is kept for a file.
#[derive(Clone, Copy)]
pub(super) struct FileMetadata {
    pub(super) executable: bool,
    /// Seconds since 1970.
    pub(super) modified: u64,
}

/// The size of an archive.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Totals {
    /// The number of entries, including one for the root directory if the archive has it. Pax
    /// headers and GNU long names do not count.
    pub entries: u64,
    /// Bytes of the tar stream after decompression.
    pub unpacked: u64,
}

pub(super) fn walk(
    reader: impl Read,
    limits: &Limits,
    sink: &mut dyn Sink,
) -> Result<Totals, Error> {
    let mut stream = Stream::open(reader, limits)?;
    let mut tree = Tree::new(limits);
    let mut meta = PendingExtensions::default();
    let mut entries = 0;
    let mut headers = 0;
    while let Some(raw) = stream.header()? {
        let mut header = header::parse(&raw.fields).map_err(|problem| stream.malformed(problem))?;
        // Extension records and repeated directories also take time to read, so all headers are
        // limited.
        headers += 1;
        if headers > limits.max_entries.saturating_mul(3) {
            return Err(Error::TooManyEntries {
                limit: limits.max_entries,
            });
        }
        if let Some(body) = raw.extension {
            meta.parse_extension(header.kind, &body)
                .map_err(|problem| stream.malformed(problem))?;
            continue;
        }
        let extension_result = std::mem::take(&mut meta).apply_to(&mut header);
        let printable_name = printable(&header.name);
        stream.set_current_entry(printable_name.clone());
        extension_result
            .and_then(|()| Entry::check(header))
            .map_err(|refusal| Error::Refused {
                entry: printable_name,
                refusal,
            })?
            .deliver(&mut stream, &mut tree, sink)?;
        entries += 1;
        if entries > limits.max_entries {
            return Err(Error::TooManyEntries {
                limit: limits.max_entries,
            });
        }
    }
    if !meta.is_empty() {
        return Err(stream.truncated());
    }
    drain(&mut stream)?;
    Ok(Totals {
        entries,
        unpacked: stream.unpacked(),
    })
}

/// The number of zero bytes allowed after the end marker. By default, tar pads to 10 KiB.
const MAX_PADDING: usize = 1 << 20;

/// Reads the rest of the stream, so that the checksum of the compression format is verified.
/// Refuses non-zero data, which a parser that ignores the end marker would read as more entries.
fn drain(stream: &mut Stream<'_>) -> Result<(), Error> {
    let mut buffer = [0; 16 * BLOCK];
    let mut zero_bytes = 0;
    loop {
        match stream.fill(&mut buffer)? {
            0 => return Ok(()),
            read if buffer[..read].iter().any(|byte| *byte != 0) => {
                return Err(stream.malformed("there is data after the end of the archive"));
            }
            read => zero_bytes += read,
        }
        if zero_bytes > MAX_PADDING {
            return Err(stream.malformed("there are too many zeros after the end of the archive"));
        }
    }
}

/// An entry with a valid header.
enum Entry {
    Root,
    Directory(Name),
    File {
        name: Name,
        metadata: FileMetadata,
        size: u64,
    },
    Symlink {
        name: Name,
        target: Vec<u8>,
    },
    HardLink {
        name: Name,
        target: Name,
        printable_target: String,
    },
}

impl Entry {
    fn check(header: Header) -> Result<Self, Refusal> {
        let Header {
            kind,
            name: raw,
            link,
            size,
            executable,
            modified,
        } = header;
        if let Some(kind) = header::unsupported(kind) {
            return Err(Refusal::Kind { kind });
        }
        let name = Name::parse(&raw)?;
        let require_no_body = |kind| {
            if size > 0 {
                Err(Refusal::Data { kind })
            } else {
                Ok(())
            }
        };
        if kind == EntryType::Directory {
            require_no_body("directory")?;
            return Ok(if name.is_root() {
                Self::Root
            } else {
                Self::Directory(name)
            });
        }
        if name.is_root() || raw.ends_with(b"/") {
            return Err(Refusal::Kind {
                kind: "non-directory with the name of a directory",
            });
        }
        match kind {
            EntryType::Symlink => {
                require_no_body("symbolic link")?;
                name::check_target(&name, &link)?;
                Ok(Self::Symlink { name, target: link })
            }
            EntryType::Link => {
                require_no_body("hard link")?;
                let printable_target = printable(&link);
                let outside = |_| Refusal::LinkOutsideArchive {
                    target: printable_target.clone(),
                };
                let target = Name::parse(&link).map_err(outside)?;
                Ok(Self::HardLink {
                    name,
                    target,
                    printable_target,
                })
            }
            _ => Ok(Self::File {
                name,
                metadata: FileMetadata {
                    executable,
                    modified,
                },
                size,
            }),
        }
    }

    fn deliver(
        self,
        stream: &mut Stream<'_>,
        tree: &mut Tree,
        sink: &mut dyn Sink,
    ) -> Result<(), Error> {
        match self {
            Self::Root => Ok(()),
            Self::Directory(name) => {
                tree.add(&name, Node::Directory)?;
                sink.directory(&name)
            }
            Self::File {
                name,
                metadata,
                size,
            } => {
                stream.check_size(size)?;
                tree.add(&name, Node::File)?;
                let mut body = Body::new(stream, size);
                sink.file(&name, metadata, &mut body)?;
                body.skip()?;
                stream.fill_exact(&mut [0; BLOCK][..padding(size)])
            }
            Self::Symlink { name, target } => {
                tree.add(&name, Node::Symlink)?;
                sink.symlink(&name, &target)
            }
            Self::HardLink {
                name,
                target,
                printable_target,
            } => {
                if tree.get(&target) != Some(Node::File) {
                    let refusal = Refusal::MissingLinkTarget {
                        target: printable_target,
                    };
                    return Err(Error::Refused {
                        entry: name.printable(),
                        refusal,
                    });
                }
                tree.add(&name, Node::File)?;
                sink.hard_link(&name, &target)
            }
        }
    }
}
