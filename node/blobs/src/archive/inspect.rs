//! Looks at an archive without unpacking it.

use std::{collections::BTreeMap, io::Read};

use super::{
    Error, Limits, Listing, Totals,
    name::Name,
    stream::Body,
    walk::{Mode, Sink, walk},
};

/// Names a manifest may have, the first one found in this order being the app's.
pub const MANIFESTS: [&str; 2] = ["fleet.yml", "convox.yml"];

/// Files at the root that define timers.
const CRONTABS: [&str; 2] = [".crontab-admin", ".crontab-fe"];

/// An archive that may be unpacked, and its manifest.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Inspection {
    pub totals: Totals,
    /// One of [`MANIFESTS`].
    pub manifest_name: String,
    /// As written; [`fleet_manifest`] reads it.
    pub manifest: String,
    /// Content by file name; `None` if it is not a regular file.
    pub crontabs: BTreeMap<&'static str, Option<Vec<u8>>>,
    pub listing: Listing,
}

/// Reads all of `reader` and refuses what [`super::unpack`] would refuse, and an archive without a
/// manifest.
pub fn inspect(reader: impl Read, limits: &Limits) -> Result<Inspection, Error> {
    let mut look = Look {
        limits: *limits,
        files: BTreeMap::new(),
        top: Top::default(),
        listing: Listing::default(),
    };
    let totals = walk(reader, limits, &mut look)?;
    let found = MANIFESTS
        .iter()
        .find_map(|name| look.files.remove_entry(name));
    look.files.retain(|name, _| CRONTABS.contains(name));
    let Some((name, Some(text))) = found else {
        return Err(Error::NoManifest {
            below: look.top.manifest(),
        });
    };
    let name = name.to_owned();
    match String::from_utf8(text) {
        Ok(manifest) => Ok(Inspection {
            totals,
            manifest_name: name,
            manifest,
            crontabs: look.files,
            listing: look.listing,
        }),
        Err(_) => Err(Error::ManifestNotText { name }),
    }
}

struct Look {
    limits: Limits,
    /// The manifests and crontabs at the root.
    files: BTreeMap<&'static str, Option<Vec<u8>>>,
    top: Top,
    listing: Listing,
}

/// Which of [`MANIFESTS`] and [`CRONTABS`] `name` is.
fn known(name: &[u8]) -> Option<&'static str> {
    let mut all = MANIFESTS.into_iter().chain(CRONTABS);
    all.find(|known| known.as_bytes() == name)
}

impl Look {
    /// Anything but a regular file under a manifest's name is refused: it would be read now and
    /// mean something else later.
    fn not_a_manifest(&mut self, name: &Name) -> Result<(), Error> {
        self.top.see(name);
        match known(name.bytes()) {
            Some(found) if CRONTABS.contains(&found) => {
                self.files.insert(found, None);
                Ok(())
            }
            Some(found) => Err(Error::ManifestNotAFile {
                name: found.to_owned(),
            }),
            None => Ok(()),
        }
    }
}

impl Sink for Look {
    fn directory(&mut self, name: &Name) -> Result<(), Error> {
        self.listing.add_directory(name.bytes());
        self.not_a_manifest(name)
    }

    fn file(&mut self, name: &Name, _: Mode, body: &mut Body<'_, '_>) -> Result<(), Error> {
        self.top.see(name);
        self.listing.add_file(name.bytes());
        let Some(found) = known(name.bytes()) else {
            return Ok(());
        };
        let mut text = Vec::new();
        let mut buffer = [0; 16 << 10];
        loop {
            match body.read(&mut buffer)? {
                0 => break,
                read => text.extend_from_slice(&buffer[..read]),
            }
            if text.len() as u64 > self.limits.manifest {
                let name = found.to_owned();
                return Err(Error::ManifestTooLarge {
                    name,
                    limit: self.limits.manifest,
                });
            }
        }
        self.files.insert(found, Some(text));
        Ok(())
    }

    fn symlink(&mut self, name: &Name, target: &[u8]) -> Result<(), Error> {
        self.listing.add_link(name.bytes(), target);
        self.not_a_manifest(name)
    }

    fn hard_link(&mut self, name: &Name, _: &Name) -> Result<(), Error> {
        self.listing.add_file(name.bytes());
        self.not_a_manifest(name)
    }
}

/// Whether everything lies below one directory, for the advice when no manifest was found.
#[derive(Default)]
struct Top {
    first: Option<Vec<u8>>,
    several: bool,
    manifest: Option<String>,
}

impl Top {
    fn see(&mut self, name: &Name) {
        let bytes = name.bytes();
        let top = bytes.split(|byte| *byte == b'/').next().unwrap_or(bytes);
        self.several |= self.first.get_or_insert_with(|| top.to_vec()) != top;
        let (parent, file) = name.split();
        if parent == top && MANIFESTS.map(str::as_bytes).contains(&file) {
            self.manifest.get_or_insert_with(|| name.printable());
        }
    }

    fn manifest(self) -> Option<String> {
        self.manifest.filter(|_| !self.several)
    }
}
