//! Extensions: tar entries that hold metadata of the following entry, namely GNU long names and
//! `pax` headers.

use super::{
    Refusal,
    header::{Header, Kind},
};

/// The maximum size of an extension. It allows thousands of attributes and still bounds memory.
pub(super) const MAX_EXTENSION_BYTES: u64 = 1 << 20;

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
    pub(super) fn parse_extension(&mut self, kind: Kind, body: &[u8]) -> Result<(), &'static str> {
        match kind {
            Kind::LongName => set(&mut self.name, gnu_text(body)),
            Kind::LongLink => set(&mut self.link, gnu_text(body)),
            Kind::Pax => {
                set(&mut self.pax, ())?;
                records(body, |key, value| self.record(key, value))
            }
            // Parsers disagree here: GNU tar applies the pending extension to the next entry, and
            // others discard it.
            Kind::PaxGlobal if !self.is_empty() => {
                Err("a global pax record separates an entry from its extension")
            }
            // A global record must not affect how entries are read. Other keys, such as the comment
            // with the commit id that git writes, are ignored.
            Kind::PaxGlobal => records(body, |key, _| match key {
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
        if self.sparse || header.kind == Kind::Sparse {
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
                let size = decimal(value).ok_or("a record's size is not a number")?;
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

/// Parses records of the form `length key=value`, each ending with a newline. The length includes
/// its own digits.
fn records(
    mut body: &[u8],
    mut each: impl FnMut(&[u8], &[u8]) -> Result<(), &'static str>,
) -> Result<(), &'static str> {
    const MALFORMED: &str = "a pax record is malformed";
    while !body.is_empty() {
        let space = body
            .iter()
            .position(|byte| *byte == b' ')
            .ok_or(MALFORMED)?;
        let length = decimal(&body[..space]).and_then(|length| usize::try_from(length).ok());
        let length = length
            .filter(|length| *length <= body.len())
            .ok_or(MALFORMED)?;
        let record = body.get(space + 1..length).ok_or(MALFORMED)?;
        let record = record.strip_suffix(b"\n").ok_or(MALFORMED)?;
        let equals = record
            .iter()
            .position(|byte| *byte == b'=')
            .ok_or(MALFORMED)?;
        each(&record[..equals], &record[equals + 1..])?;
        body = &body[length..];
    }
    Ok(())
}

fn decimal(digits: &[u8]) -> Option<u64> {
    let plain = !digits.is_empty() && digits.iter().all(u8::is_ascii_digit);
    plain
        .then(|| std::str::from_utf8(digits).ok()?.parse().ok())
        .flatten()
}
