//! Reads an archive, validates every entry and passes it to a visitor.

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

/// The type of a valid entry, and what is kept of its header.
pub(super) enum Kind<'a> {
    Directory,
    File {
        executable: bool,
        /// Seconds since 1970.
        modified: u64,
    },
    Symlink(&'a [u8]),
    /// The target is a regular file that was already visited.
    HardLink(Name),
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

/// Visits the entries in archive order, except for the root. A parent directory may come later or
/// never.
pub(super) fn walk(
    reader: impl Read,
    limits: &Limits,
    mut visit: impl FnMut(&Name, &Kind<'_>, &mut Body<'_, '_>) -> Result<(), Error>,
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
        let checked = extension_result.and_then(|()| check(&header));
        let (name, kind) = checked.map_err(|refusal| Error::Refused {
            entry: printable_name,
            refusal,
        })?;
        if !name.is_root() {
            stream.check_size(header.size)?;
            tree.add(&name, node(&tree, &name, &kind, &header)?)?;
            let mut body = Body::new(&mut stream, header.size);
            visit(&name, &kind, &mut body)?;
            body.skip()?;
            stream.fill_exact(&mut [0; BLOCK][..padding(header.size)])?;
        }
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

/// Checks one header by itself. Only a directory can be the root, and only a file has a body.
fn check(header: &Header) -> Result<(Name, Kind<'_>), Refusal> {
    if let Some(kind) = header::unsupported(header.kind) {
        return Err(Refusal::Kind { kind });
    }
    let name = Name::parse(&header.name)?;
    let require_no_body = |kind| {
        if header.size > 0 {
            Err(Refusal::Data { kind })
        } else {
            Ok(())
        }
    };
    let kind = match header.kind {
        EntryType::Directory => {
            require_no_body("directory")?;
            Kind::Directory
        }
        _ if name.is_root() || header.name.ends_with(b"/") => {
            return Err(Refusal::Kind {
                kind: "non-directory with the name of a directory",
            });
        }
        EntryType::Symlink => {
            require_no_body("symbolic link")?;
            name::check_target(&name, &header.link)?;
            Kind::Symlink(&header.link)
        }
        EntryType::Link => {
            require_no_body("hard link")?;
            let outside = |_| Refusal::LinkOutsideArchive {
                target: printable(&header.link),
            };
            Kind::HardLink(Name::parse(&header.link).map_err(outside)?)
        }
        _ => Kind::File {
            executable: header.executable,
            modified: header.modified,
        },
    };
    Ok((name, kind))
}

/// Returns what an entry adds to `tree`. Refuses a hard link unless the tree has its file.
fn node(tree: &Tree, name: &Name, kind: &Kind<'_>, header: &Header) -> Result<Node, Error> {
    match kind {
        Kind::Directory => Ok(Node::Directory),
        Kind::Symlink(_) => Ok(Node::Symlink),
        Kind::HardLink(target) if tree.get(target) != Some(Node::File) => Err(Error::Refused {
            entry: name.printable(),
            refusal: Refusal::MissingLinkTarget {
                target: printable(&header.link),
            },
        }),
        Kind::File { .. } | Kind::HardLink(_) => Ok(Node::File),
    }
}
