//! Extensions: tar entries that hold metadata of the following entry, namely GNU long names and
//! `pax` headers.

use fleet_images::tar_header::{next_record, unsigned};
use tar::EntryType;

use super::{Refusal, header::Header};

/// Extensions waiting for the entry they belong to.
#[derive(Default)]
pub(super) struct PendingExtensions {
    name: Option<Vec<u8>>,
    link: Option<Vec<u8>>,
    size: Option<u64>,
    sparse: bool,
    /// Set after a pax header, so that a second one for the same entry is refused.
    pax: Option<()>,
}

impl PendingExtensions {
    /// Parses the body of an extension entry of type `kind`.
    pub(super) fn parse_extension(
        &mut self,
        kind: EntryType,
        body: &[u8],
    ) -> Result<(), &'static str> {
        match kind {
            EntryType::GNULongName => set(&mut self.name, gnu_text(body)),
            EntryType::GNULongLink => set(&mut self.link, gnu_text(body)),
            EntryType::XHeader => {
                set(&mut self.pax, ())?;
                records(body, |key, value| self.record(key, value))
            }
            // Parsers disagree here: GNU tar applies the pending extension to the next entry, and
            // others discard it.
            EntryType::XGlobalHeader if !self.is_empty() => {
                Err("a global pax record separates an entry from its extension")
            }
            // A global record must not affect how entries are read. Other keys, such as the comment
            // with the commit id that git writes, are ignored.
            EntryType::XGlobalHeader => records(body, |key, _| match key {
                b"path" | b"linkpath" | b"size" => Err("a global pax record sets a name or a size"),
                _ if key.starts_with(b"GNU.sparse.") => {
                    Err("a global pax record declares sparse files")
                }
                _ => Ok(()),
            }),
            _ => Ok(()),
        }
    }

    /// Whether no extension is pending, not even an empty one.
    pub(super) fn is_empty(&self) -> bool {
        self.name.is_none() && self.link.is_none() && self.pax.is_none()
    }

    /// Applies the extensions to their header.
    pub(super) fn apply_to(self, header: &mut Header) -> Result<(), Refusal> {
        if let Some(name) = self.name {
            header.name = name;
        }
        if let Some(link) = self.link {
            header.link = link;
        }
        if self.sparse || header.kind == EntryType::GNUSparse {
            return Err(Refusal::Sparse);
        }
        match self.size {
            // A pax size that differs from the header's is refused. Its only valid use is a size
            // too large for the header, and such a file exceeds every limit. Any other use would
            // make two parsers see different archives.
            Some(extended) if extended != header.size => Err(Refusal::TwoSizes {
                header: header.size,
                extended,
            }),
            _ => Ok(()),
        }
    }

    /// Owners, times and extended attributes are ignored on purpose.
    fn record(&mut self, key: &[u8], value: &[u8]) -> Result<(), &'static str> {
        match key {
            b"path" => set(&mut self.name, value.to_vec()),
            b"linkpath" => set(&mut self.link, value.to_vec()),
            b"size" => {
                let size = unsigned(value).ok_or("a record's size is not a number")?;
                set(&mut self.size, size)
            }
            _ => {
                self.sparse |= key.starts_with(b"GNU.sparse.");
                Ok(())
            }
        }
    }
}

fn set<T>(field: &mut Option<T>, value: T) -> Result<(), &'static str> {
    match field.replace(value) {
        None => Ok(()),
        Some(_) => Err("an entry is extended twice in the same way"),
    }
}

fn gnu_text(body: &[u8]) -> Vec<u8> {
    body.strip_suffix(b"\0").unwrap_or(body).to_vec()
}

fn records(
    mut body: &[u8],
    mut each: impl FnMut(&[u8], &[u8]) -> Result<(), &'static str>,
) -> Result<(), &'static str> {
    while !body.is_empty() {
        let (key, value) = next_record(&mut body).ok_or("a pax record is malformed")?;
        each(key, value)?;
    }
    Ok(())
}
