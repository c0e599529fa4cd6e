//! Validates an archive and reads its manifest, without unpacking it.

use std::{collections::BTreeMap, io::Read};

use super::{
    Error, Limits, Listing, Totals,
    name::Name,
    stream::Body,
    walk::{Kind, walk},
};

/// The file names of a manifest, in order of precedence.
pub const MANIFESTS: [&str; 2] = ["fleet.yml", "convox.yml"];

/// Files at the root that define timers in crontab syntax.
const CRONTABS: [&str; 2] = [".crontab-admin", ".crontab-fe"];

/// A summary of a valid archive.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Inspection {
    pub totals: Totals,
    /// One of [`MANIFESTS`].
    pub manifest_name: String,
    /// The text of the manifest.
    pub manifest: String,
    /// The content of each crontab by file name; `None` if the entry is not a regular file.
    pub crontabs: BTreeMap<&'static str, Option<Vec<u8>>>,
    /// The paths in the archive.
    pub listing: Listing,
}

/// Reads the whole archive. Refuses everything that [`super::unpack`] refuses, and also an archive
/// without a manifest.
pub fn inspect(reader: impl Read, limits: &Limits) -> Result<Inspection, Error> {
    let mut inspector = Inspector {
        limits: *limits,
        files: BTreeMap::new(),
        top: TopDirectory::default(),
        listing: Listing::default(),
    };
    let totals = walk(reader, limits, |name, kind, body| {
        inspector.visit(name, kind, body)
    })?;
    let found = MANIFESTS
        .iter()
        .find_map(|name| inspector.files.remove_entry(name));
    inspector.files.retain(|name, _| CRONTABS.contains(name));
    let Some((name, Some(text))) = found else {
        return Err(Error::NoManifest {
            below: inspector.top.manifest(),
        });
    };
    let name = name.to_owned();
    match fleet_manifest::text::decode(&text) {
        Some(manifest) => Ok(Inspection {
            totals,
            manifest_name: name,
            manifest,
            crontabs: inspector.files,
            listing: inspector.listing,
        }),
        None => Err(Error::ManifestNotText { name }),
    }
}

struct Inspector {
    limits: Limits,
    /// The manifests and crontabs at the root.
    files: BTreeMap<&'static str, Option<Vec<u8>>>,
    top: TopDirectory,
    listing: Listing,
}

/// Returns the entry of [`MANIFESTS`] or [`CRONTABS`] that equals `name`.
fn known_file_name(name: &[u8]) -> Option<&'static str> {
    let mut all = MANIFESTS.into_iter().chain(CRONTABS);
    all.find(|known| known.as_bytes() == name)
}

impl Inspector {
    fn visit(
        &mut self,
        name: &Name,
        kind: &Kind<'_>,
        body: &mut Body<'_, '_>,
    ) -> Result<(), Error> {
        self.top.record(name);
        match kind {
            Kind::Directory => self.listing.add_directory(name.bytes()),
            Kind::File { .. } => self.listing.add_file(name.bytes()),
            Kind::Symlink(target) => self.listing.add_link(name.bytes(), target),
            Kind::HardLink(target) => self.listing.add_hard_link(name.bytes(), target.bytes()),
        }
        let Some(found) = known_file_name(name.bytes()) else {
            return Ok(());
        };
        let name = found.to_owned();
        let content = match kind {
            Kind::File { .. } => {
                let (mut text, limit) = (Vec::new(), self.limits.max_manifest_bytes);
                body.append_to(&mut text, limit.saturating_add(1))?;
                if text.len() as u64 > limit {
                    return Err(Error::ManifestTooLarge { name, limit });
                }
                Some(text)
            }
            _ if CRONTABS.contains(&found) => None,
            // A link could resolve to different content after unpacking.
            _ => return Err(Error::ManifestNotAFile { name }),
        };
        self.files.insert(found, content);
        Ok(())
    }
}

/// Tracks whether all entries are in one top directory, for the hint when there is no manifest.
#[derive(Default)]
struct TopDirectory {
    /// The top directory of the first entry.
    first: Option<Vec<u8>>,
    /// Whether a later entry has another top directory.
    several: bool,
    /// The path of the first manifest that is directly in a top directory.
    manifest: Option<String>,
}

impl TopDirectory {
    fn record(&mut self, name: &Name) {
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
