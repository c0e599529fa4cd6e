//! The output directory of a job. It contains the result file, and a blob for each layer that the
//! cluster lacks.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use fleet_images::{ImageConfig, host_architecture, layer, space};
use fleet_model::ids::Digest;
use serde::{Deserialize, Serialize};

use crate::Job;
use crate::error::{Error, WithPath as _};

const RESULT: &str = "result.json";

/// The image that a job has built or pulled.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BuiltImage {
    /// The image configuration as JSON.
    pub config: Vec<u8>,
    /// `name:tag@sha256:...` of a pulled image.
    pub pinned: Option<String>,
    /// The blobs of the layers that are not in [`Job::known_layers`].
    pub new_layers: Vec<(Digest, PathBuf)>,
}

/// A [`BuiltImage`] in the result file. It has no paths, because a build sees the output directory
/// at another one than the reader does.
#[derive(Serialize, Deserialize)]
pub(crate) struct Record {
    pub config: String,
    pub pinned: Option<String>,
    /// The names of the blobs in the output directory.
    pub new_layers: Vec<String>,
}

/// The image or the error message of a job. `None`: the job did not finish.
pub fn result(output: &Path) -> io::Result<Option<Result<BuiltImage, String>>> {
    let json = match fs::read(output.join(RESULT)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        other => other?,
    };
    let record: Record = match serde_json::from_slice(&json)? {
        Ok(record) => record,
        Err(message) => return Ok(Some(Err(message))),
    };
    let layers = record.new_layers.iter();
    let layers = layers.map(|hex| Some((Digest::parse(hex)?, output.join(hex))));
    Ok(Some(Ok(BuiltImage {
        new_layers: layers
            .collect::<Option<_>>()
            .ok_or(io::ErrorKind::InvalidData)?,
        config: record.config.into_bytes(),
        pinned: record.pinned,
    })))
}

pub(crate) fn write_result(output: &Path, outcome: &Result<Record, Error>) -> Result<(), Error> {
    let record = outcome.as_ref().map_err(Error::to_string);
    let temporary = output.join("result.tmp");
    let json = serde_json::to_vec(&record).with_path(&temporary)?;
    fs::write(&temporary, json).with_path(&temporary)?;
    fs::rename(&temporary, output.join(RESULT)).with_path(&temporary)
}

/// Parses an image configuration and checks that this node can run the image.
pub(crate) fn parse_config(json: &[u8]) -> Result<ImageConfig, Error> {
    let config = ImageConfig::parse(json)?;
    if config.architecture != host_architecture() {
        let found = format!("linux/{}", config.architecture);
        return Err(Error::Platform { found });
    }
    Ok(config)
}

/// The layers that the cluster lacks, each once, with their position in the image.
pub(crate) fn missing_layers(job: &Job, config: &ImageConfig) -> Vec<(usize, Digest)> {
    let mut seen = BTreeSet::new();
    let layers = config.layers.iter().cloned().enumerate();
    layers
        .filter(|(_, id)| !job.known_layers.contains(id.as_str()) && seen.insert(id.clone()))
        .collect()
}

/// Converts the tar file `source`, which may be compressed, to a verified layer blob, and returns
/// the name of that.
pub(crate) fn encode_layer(output: &Path, id: &Digest, source: &Path) -> Result<String, Error> {
    let input = File::open(source).with_path(source)?;
    write_layer(output, id, |blob| layer::encode(input, id, blob))
}

pub(crate) fn write_layer(
    output: &Path,
    id: &Digest,
    encode: impl FnOnce(&mut dyn Write) -> Result<u64, fleet_images::Error>,
) -> Result<String, Error> {
    let path = output.join(id.as_str());
    let mut blob = BlobWriter {
        file: File::create(&path).with_path(&path)?,
        directory: output,
        space_error: None,
    };
    match encode(&mut blob) {
        Ok(_) => Ok(id.to_string()),
        Err(error) => Err(blob.space_error.unwrap_or(error).into()),
    }
}

/// Checks the free space before each write, because the size of a blob is not known in advance.
struct BlobWriter<'a> {
    file: File,
    directory: &'a Path,
    space_error: Option<fleet_images::Error>,
}

impl Write for BlobWriter<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if let Err(error) = space::ensure(self.directory, bytes.len() as u64) {
            self.space_error = Some(error);
            return Err(io::ErrorKind::StorageFull.into());
        }
        self.file.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.file.flush()
    }
}
