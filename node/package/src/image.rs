//! Resolves the value of `--image`: an existing image that services run instead of a built one.

use std::path::Path;
use std::sync::Arc;

use fleet_images::archive::Archive;
use sha2::{Digest as _, Sha256};

use super::Package;
use super::source::ARCHIVE_EXTENSIONS;
use crate::error::Error;

pub enum Image {
    /// An image in a registry, which the cluster pulls.
    Reference(String),
    /// A `docker save` archive or an OCI layout, whose layers the client uploads.
    Local { name: String, archive: Arc<Archive> },
}

impl Image {
    /// Interprets `word`, the value of `--image`, as a path relative to `directory` or as a
    /// reference to a registry.
    pub fn find(word: &str, directory: &Path) -> Result<Self, Error> {
        let path = directory.join(word);
        let is_path = word.starts_with(['.', '/'])
            || word.ends_with('/')
            || ARCHIVE_EXTENSIONS
                .iter()
                .any(|ending| word.ends_with(ending));
        // A source directory often has the name of its image, so unless `word` looks like a path, a
        // directory is read as an image only if it is an OCI layout.
        if !is_path && !path.is_file() && !path.join("oci-layout").is_file() {
            fleet_images::check_reference(word).map_err(|error| {
                Error::usage(format!("--image: {error}"))
                    .hint("give a reference (nginx:1.27), a docker save archive or an OCI layout")
            })?;
            return Ok(Self::Reference(word.to_owned()));
        }
        if !path.exists() {
            let message = format!("--image: {word} does not exist");
            return Err(Error::not_found(message).hint("create it: docker save -o FILE IMAGE"));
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

    /// Returns a hash in hex that names the build. It covers `manifest` (the packed `fleet.yml`)
    /// and the image, so different images give different names.
    pub fn fingerprint(&self, manifest: &Package) -> String {
        let mut hash = Sha256::new_with_prefix(&manifest.sha256);
        match self {
            Self::Local { archive, .. } => hash.update(archive.raw_config()),
            Self::Reference(reference) if reference.contains('@') => hash.update(reference),
            // A tag may name a different image each time, so the fingerprint is random.
            Self::Reference(_) => hash.update(rand::random::<[u8; 16]>()),
        }
        format!("{:x}", hash.finalize())
    }
}
