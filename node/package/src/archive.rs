//! A tar archive that the user gives as the source of a build. It is uploaded unchanged, unless
//! only its manifest is needed. Its manifest and paths are read first, so that the cluster can
//! check the build before the upload.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io::{self, BufRead as _, BufReader, Read};
use std::path::{Path, PathBuf};

use super::checks::{MAX_BYTES, MAX_ENTRIES};
use super::manifest::{self, Inputs, Manifest};
use super::tree::{check_text_size, normalize};
use super::{Location, Options, PackOutput, Report, pack_manifest, writer};
use crate::{error::Error, text::decode};

pub(super) fn pack(path: &Path, options: &Options) -> Result<PackOutput, Error> {
    let unreadable = |error| Error::unreadable(path, &error);
    let file = File::open(path).map_err(unreadable)?;
    let manifest_paths = manifest::candidates(options.manifest());
    let listing = Listing::read(&file, &manifest_paths);
    if options.manifest_only {
        let found = listing.map_err(unreadable)?.manifest(&manifest_paths)?;
        let missing = || manifest::missing(&path.display().to_string(), options, None);
        return pack_manifest(found.ok_or_else(missing)?);
    }
    // Ignore errors here: the cluster reports a damaged archive or a missing manifest more
    // precisely.
    let inputs = listing
        .ok()
        .and_then(|listing| listing.inputs(&manifest_paths));
    let package = writer::package(&file, Location::Existing(path.to_owned()));
    Ok(PackOutput {
        package: Some(package.map_err(unreadable)?),
        inputs,
        report: Report::default(),
        files: Vec::new(),
        fingerprint: None,
    })
}

/// The paths in an archive, and the content of its manifests.
#[derive(Default)]
struct Listing {
    files: BTreeSet<PathBuf>,
    directories: BTreeSet<PathBuf>,
    manifests: BTreeMap<PathBuf, Vec<u8>>,
}

impl Listing {
    fn read(file: &File, manifests: &[&str]) -> io::Result<Self> {
        let mut file = BufReader::new(file);
        // The magic numbers of gzip and zstd.
        let tar: Box<dyn Read> = match file.fill_buf()? {
            [0x1f, 0x8b, ..] => Box::new(flate2::bufread::MultiGzDecoder::new(file)),
            [0x28, 0xb5, 0x2f, 0xfd, ..] => Box::new(zstd::Decoder::with_buffer(file)?),
            _ => Box::new(file),
        };
        let mut listing = Self::default();
        for (count, entry) in tar::Archive::new(tar.take(MAX_BYTES))
            .entries()?
            .enumerate()
        {
            let mut entry = entry?;
            if count > MAX_ENTRIES || entry.size() > MAX_BYTES {
                return Err(io::Error::other("the archive is too large"));
            }
            let Some(path) = normalize(&entry.path()?) else {
                continue;
            };
            let kind = entry.header().entry_type();
            if kind.is_file() && manifests.iter().any(|name| path == Path::new(name)) {
                check_text_size(&path, entry.size()).map_err(io::Error::other)?;
                let mut bytes = Vec::new();
                entry.read_to_end(&mut bytes)?;
                listing.manifests.insert(path.clone(), bytes);
            }
            if kind.is_dir() {
                listing.directories.insert(path);
            } else {
                listing
                    .directories
                    .extend(path.parent().map(Path::to_owned));
                listing.files.insert(path);
            }
        }
        Ok(listing)
    }

    fn manifest(&self, manifest_paths: &[&str]) -> Result<Option<Manifest>, Error> {
        let found = manifest_paths.iter().find_map(|name| {
            let bytes = self.manifests.get(Path::new(name))?;
            Some(decode(name, bytes).map(|text| Manifest::new(name, text)))
        });
        found.transpose()
    }

    /// Returns what the cluster checks before the upload, or `None` without a usable manifest.
    fn inputs(&self, manifest_paths: &[&str]) -> Option<Inputs> {
        Some(self.manifest(manifest_paths).ok()??.into_inputs(
            |path| self.files.contains(path),
            |path| self.directories.iter().any(|known| known.starts_with(path)),
        ))
    }
}
