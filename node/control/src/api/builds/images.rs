//! Converts and validates the images of a build.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs::File,
};

use fleet_blobs::archive::{self, Listing};
use fleet_manifest::{select_valid, text::decode_lossy};
use fleet_model::{
    State,
    build::Build,
    build::image::{BuildImage, ImageSource},
    ids::Digest,
    rules,
    rules::images::{BuildInput, BuildOptions, Selection},
};
use fleet_proto::v1::{self, build_options};
use tonic::Status;

use super::blind;
use crate::{
    api::Api,
    errors::{invalid, rejected},
};

/// The builder refuses a larger Dockerfile.
const MAX_DOCKERFILE_BYTES: usize = 1 << 20;

/// The limits for the arguments of a Dockerfile, whose names are stored with the build.
const MAX_ARGUMENTS: usize = 500;
const MAX_NAME_BYTES: usize = 200;

pub(super) fn options(wire: Option<v1::BuildOptions>) -> Result<BuildOptions, Status> {
    let wire = wire.unwrap_or_default();
    let (source, uploaded) = match wire.image {
        None => (None, None),
        Some(build_options::Image::Reference(reference)) => {
            (Some(ImageSource::Registry { reference }), None)
        }
        Some(build_options::Image::Uploaded(v1::UploadedImage { name, config })) => {
            let image = fleet_blobs::image_from_config(&config, None)
                .map_err(|error| invalid(format!("{name}: {error}"), "export the image again"))?;
            (Some(ImageSource::Upload { name }), Some(image))
        }
    };
    Ok(BuildOptions {
        args: wire.args,
        no_cache: wire.no_cache,
        source,
        uploaded,
        ..BuildOptions::default()
    })
}

/// Returns the names of the arguments that each Dockerfile of `selection` declares, by its path.
pub(super) fn declared_arguments(
    open_source: impl FnOnce() -> Result<File, Status>,
    listing: &Listing,
    selection: &Selection,
) -> Result<BTreeMap<String, BTreeSet<String>>, Status> {
    let dockerfiles = selection.images.iter().filter_map(BuildImage::dockerfile);
    let paths: BTreeMap<_, _> = dockerfiles
        .filter_map(|one| Some((&one.file, listing.content_path(&one.file)?)))
        .collect();
    if paths.is_empty() {
        return Ok(BTreeMap::new());
    }
    let texts = archive::extract(
        open_source()?,
        paths.values().cloned(),
        MAX_DOCKERFILE_BYTES,
    )
    .map_err(|error| Status::internal(format!("cannot read the Dockerfiles: {error}")))?;
    let mut declared = BTreeMap::new();
    for (file, path) in paths {
        let text = decode_lossy(texts.get(&path).map_or(&[], Vec::as_slice));
        let names = rules::images::declared_arguments(&text);
        if names.len() > MAX_ARGUMENTS || names.iter().any(|name| name.len() > MAX_NAME_BYTES) {
            return Err(invalid(
                format!(
                    "{file} declares more than {MAX_ARGUMENTS} arguments, or one with a name of \
                     more than {MAX_NAME_BYTES} bytes"
                ),
                "remove or rename them",
            ));
        }
        declared.insert(file.clone(), names);
    }
    Ok(declared)
}

/// Returns the layers of an uploaded image that are not yet available in the cluster.
pub(super) fn new_layers<'a>(
    api: &Api,
    state: &State,
    options: &'a BuildOptions,
) -> BTreeSet<&'a Digest> {
    let Some(image) = &options.uploaded else {
        return BTreeSet::new();
    };
    let stored = api.available_layers(state);
    let layers = image.layers.iter();
    layers.filter(|layer| !stored.contains(layer)).collect()
}

/// Determines which images a new build must build or pull, or returns the build's problems as an
/// error.
pub(super) fn accept(
    api: &Api,
    state: &State,
    input: &BuildInput<'_>,
) -> Result<Selection, Status> {
    let mut selection = select_valid(state, input);
    if let Some(problem) = super::combine(&selection.problems) {
        let blind = blind::state(api, state, input.environment);
        if blind.is_some_and(|it| select_valid(&it, input).problems != selection.problems) {
            return Err(invalid(blind::MESSAGE, blind::HINT));
        }
        return Err(rejected(problem));
    }
    // Warn now, because building images can take minutes and the user may want to cancel.
    if let Some(reason) = input
        .manifest
        .unsupported()
        .filter(|_| !selection.images.is_empty())
    {
        selection
            .notices
            .push(format!("this build cannot be deployed: {reason}"));
    }
    Ok(selection)
}

pub(super) fn to_api(build: &Build) -> Vec<v1::BuildImage> {
    let convert = |entry: &BuildImage| {
        let pending = v1::BuildImage {
            services: entry.service_labels(),
            source: entry.source.to_string(),
            ..v1::BuildImage::default()
        };
        let Some(image) = &entry.image else {
            return pending;
        };
        let layers = image.layers.iter().filter_map(|layer| build.layer(layer));
        v1::BuildImage {
            services: pending.services,
            // `pinned` is the image reference with the digest that it resolved to.
            source: image.pinned.clone().unwrap_or(pending.source),
            id: image.id.to_string(),
            architecture: image.architecture.clone(),
            layers: image.layers.len() as u32,
            size: layers.map(|layer| layer.size).sum(),
        }
    };
    build.images.iter().map(convert).collect()
}
