//! Copies the configuration and the new layers of an image out of buildah's storage. A layer is new
//! unless it is in `known_layers`, the layers that the cluster already has.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use oci_spec::image::{Descriptor, ImageIndex, ImageManifest};
use serde_json::{Value, json};

use super::storage::Storage;
use crate::build::inputs::Inputs;
use crate::build::process;
use crate::error::{Error, WithPath as _};
use crate::{Record, cache, log, output};

/// `settings` becomes the `config` object of the image.
pub(super) fn export(
    inputs: &Inputs,
    storage: &Storage,
    tag: &str,
    settings: &Value,
) -> Result<Record, Error> {
    let job = inputs.job;
    let built = storage.capture(&["inspect", "--type=image", "--format={{.Config}}", tag])?;
    let built: Value = serde_json::from_str(&built).with_path(tag)?;
    // The history is left out, because it contains the values of arguments.
    let json = json!({
        "architecture": built["architecture"],
        "os": built["os"],
        "rootfs": built["rootfs"],
        "config": settings,
    })
    .to_string();
    let config = output::parse_config(json.as_bytes())?;
    let missing = output::missing_layers(job, &config);
    log(format_args!(
        "Exporting {} of {} layers",
        missing.len(),
        config.layers.len()
    ));
    let mut built = Record {
        config: json,
        pinned: None,
        new_layers: Vec::new(),
    };
    if missing.is_empty() {
        return Ok(built);
    }

    let layout = job.output.join("layout");
    let blobs = layout.join("blobs/sha256");
    fs::create_dir_all(&blobs).with_path(&blobs)?;
    // Empty placeholder files skip the known layers: buildah does not export a layer if the
    // destination has a file of that name.
    for id in config
        .layers
        .iter()
        .filter(|id| job.known_layers.contains(id.as_str()))
    {
        File::create(blobs.join(id.as_str())).with_path(&blobs)?;
    }
    storage.sandbox.own_tree(&layout)?;
    // `--disable-compression` has no effect on an OCI layout.
    let mut push = storage.command(&[
        "push",
        "--quiet",
        "--compression-level=0",
        tag,
        "oci:layout",
    ]);
    push.current_dir(&job.output);
    process::stream("buildah", push, inputs, |_| None)?;

    let files = layer_files(&layout, &blobs).with_path(&layout)?;
    for (position, id) in missing {
        let file = files
            .get(position)
            .ok_or(io::ErrorKind::NotFound)
            .with_path(&layout)?;
        built
            .new_layers
            .push(output::encode_layer(&job.output, &id, file)?);
        cache::remove(file).with_path(file)?;
    }
    Ok(built)
}

fn layer_files(layout: &Path, blobs: &Path) -> io::Result<Vec<PathBuf>> {
    let file = |blob: &Descriptor| blobs.join(blob.digest().digest());
    let index = ImageIndex::from_file(layout.join("index.json")).map_err(io::Error::other)?;
    let entry = index.manifests().first().ok_or(io::ErrorKind::NotFound)?;
    let manifest = ImageManifest::from_file(file(entry)).map_err(io::Error::other)?;
    Ok(manifest.layers().iter().map(file).collect())
}
