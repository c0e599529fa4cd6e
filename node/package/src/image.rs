//! The value of `--image`.

use std::path::Path;
use std::sync::Arc;

use fleet_images::archive::Archive;
use sha2::{Digest as _, Sha256};

use super::Package;
use super::source::ARCHIVES;
use crate::error::Error;

pub enum Image {
    /// The cluster pulls it.
    Reference(String),
    /// The client uploads its layers.
    Local { name: String, archive: Arc<Archive> },
}

impl Image {
    pub fn find(word: &str, directory: &Path) -> Result<Self, Error> {
        let path = directory.join(word);
        let is_path = word.starts_with(['.', '/'])
            || word.ends_with('/')
            || ARCHIVES.iter().any(|ending| word.ends_with(ending));
        // A source directory often has the name of its image, so a directory counts only if it is
        // an OCI layout.
        if !is_path && !path.is_file() && !path.join("oci-layout").is_file() {
            fleet_images::check_reference(word).map_err(|error| {
                Error::usage(format!("--image: {error}"))
                    .hint("give a reference (nginx:1.27), a docker save archive or an OCI layout")
            })?;
            return Ok(Self::Reference(word.to_owned()));
        }
        if !path.exists() {
            let what = format!("--image: {word} does not exist");
            return Err(Error::not_found(what).hint("create it: docker save -o FILE IMAGE"));
        }
        let archive = Archive::open(&path).map_err(|error| {
            let failure = Error::invalid(error.to_string());
            if is_path {
                return failure;
            }
            failure.hint(format!(
                "for the image in a registry, add a tag: {word}:latest"
            ))
        })?;
        let file_name = path.file_name().and_then(|name| name.to_str());
        Ok(Self::Local {
            name: archive.name().or(file_name).unwrap_or(word).to_owned(),
            archive: Arc::new(archive),
        })
    }

    pub fn name(&self) -> &str {
        match self {
            Self::Reference(name) | Self::Local { name, .. } => name,
        }
    }

    /// Hex digits that differ between images, even with the same manifest.
    pub fn fingerprint(&self, manifest: &Package) -> String {
        let mut hash = Sha256::new_with_prefix(&manifest.sha256);
        match self {
            Self::Local { archive, .. } => hash.update(archive.raw_config()),
            Self::Reference(pinned) if pinned.contains('@') => hash.update(pinned),
            // A tag may name a different image each time, so the fingerprint is random.
            Self::Reference(_) => hash.update(rand::random::<[u8; 16]>()),
        }
        format!("{:x}", hash.finalize())
    }
}
