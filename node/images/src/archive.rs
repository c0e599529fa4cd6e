//! Images in files: the output of `docker save`, and OCI layouts.

mod files;
mod manifest;

use std::{
    io::{self, Write},
    path::{Path, PathBuf},
};

use fleet_storage::Digest;

use self::{files::Files, manifest::Image};
pub use crate::Error;
use crate::{ImageConfig, error::invalid, layer};

/// One image in a directory or in a tar.
#[derive(Debug)]
pub struct Archive {
    path: PathBuf,
    files: Files,
    image: Image,
    raw_config: Vec<u8>,
    config: ImageConfig,
}

impl Archive {
    /// Reads the configuration and checks that all layers are present.
    ///
    /// A pipe, or a tar compressed with gzip or zstd, is first copied to an unnamed temporary file.
    /// If the image has several platforms, this machine's architecture is selected.
    pub fn open(path: &Path) -> Result<Self, Error> {
        Self::read(path).map_err(|error| unreadable(path, error))
    }

    fn read(path: &Path) -> io::Result<Self> {
        let files = Files::open(path)?;
        let image = manifest::find_image(&files)?;
        let raw_config = files.document(&image.config)?;
        let config = ImageConfig::parse(&raw_config).map_err(|error| invalid(error.to_string()))?;
        if image.layers.len() != config.layers.len() {
            return Err(invalid(format!(
                "the manifest lists {} layers, but the configuration lists {}",
                image.layers.len(),
                config.layers.len()
            )));
        }
        for layer in &image.layers {
            files.reader(layer)?;
        }
        Ok(Self {
            path: path.to_owned(),
            files,
            image,
            raw_config,
            config,
        })
    }

    /// The name or tag under which the image was saved.
    #[must_use]
    pub fn name(&self) -> Option<&str> {
        self.image.name.as_deref()
    }

    /// The configuration as stored. Its SHA-256 is the image ID.
    #[must_use]
    pub fn raw_config(&self) -> &[u8] {
        &self.raw_config
    }

    #[must_use]
    pub fn config(&self) -> &ImageConfig {
        &self.config
    }

    /// Writes the layer whose uncompressed tar has the digest `diff_id` in the format in which
    /// fleet stores it (see [`layer::encode`]), and returns the number of bytes written. Several
    /// threads may call this at once.
    pub fn encode_layer(&self, diff_id: &Digest, out: impl Write) -> Result<u64, Error> {
        let index = self.config.layers.iter().position(|id| id == diff_id);
        let input = index
            .ok_or_else(|| invalid(format!("the image has no layer sha256:{diff_id}")))
            .and_then(|index| self.files.reader(&self.image.layers[index]))
            .map_err(|error| unreadable(&self.path, error))?;
        layer::encode(input, diff_id, out)
    }
}

fn unreadable(path: &Path, error: io::Error) -> Error {
    Error::io(format!("read the image archive {}", path.display()), error)
}
