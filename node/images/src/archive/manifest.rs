//! Finds the image in an archive, from Docker's `manifest.json` or the OCI `index.json`.

use std::{
    collections::{BTreeMap, VecDeque},
    io,
};

use serde::Deserialize;

use super::files::Files;
use crate::{error::invalid, host_architecture};

const MAX_MANIFESTS: usize = 256;
const MAX_NAME: usize = 512;
/// The annotations that name an image. The first contains a full reference, the second often only a
/// tag.
const NAME_ANNOTATIONS: [&str; 2] = [
    "io.containerd.image.name",
    "org.opencontainers.image.ref.name",
];

/// An image, with the file names of its parts.
#[derive(Debug)]
pub(super) struct Image {
    pub(super) name: Option<String>,
    pub(super) config: String,
    pub(super) layers: Vec<String>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct DockerManifest {
    config: String,
    repo_tags: Option<Vec<String>>,
    layers: Option<Vec<String>>,
}

/// An index or a manifest. The fields distinguish them, because the media type is optional.
#[derive(Deserialize)]
struct OciDocument {
    manifests: Option<Vec<Descriptor>>,
    config: Option<Descriptor>,
    layers: Option<Vec<Descriptor>>,
}

#[derive(Deserialize)]
struct Descriptor {
    digest: String,
    annotations: Option<BTreeMap<String, String>>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Platform {
    os: String,
    architecture: String,
}

impl Descriptor {
    fn file(&self) -> String {
        format!("blobs/{}", self.digest.replace(':', "/"))
    }

    fn name(&self) -> Option<String> {
        let annotations = self.annotations.as_ref()?;
        let names = NAME_ANNOTATIONS
            .iter()
            .filter_map(|key| annotations.get(*key));
        first_printable(names)
    }
}

pub(super) fn find_image(files: &Files) -> io::Result<Image> {
    let images = if files.contains("manifest.json") {
        docker_images(files)?
    } else if files.contains("index.json") {
        oci_images(files)?
    } else {
        return Err(invalid(
            "it contains neither manifest.json nor index.json; \
             use an OCI layout or the output of `docker save` (not `docker export`)",
        ));
    };
    select(files, images)
}

fn docker_images(files: &Files) -> io::Result<Vec<Image>> {
    let manifests: Vec<DockerManifest> = files.json("manifest.json")?;
    check_count(manifests.len())?;
    let images = manifests.into_iter().map(|manifest| Image {
        name: first_printable(manifest.repo_tags.iter().flatten()),
        config: manifest.config,
        layers: manifest.layers.unwrap_or_default(),
    });
    Ok(images.collect())
}

fn oci_images(files: &Files) -> io::Result<Vec<Image>> {
    let mut images = Vec::new();
    let mut queue = VecDeque::from([("index.json".to_owned(), None::<String>)]);
    let mut count = 0;
    while let Some((file, name)) = queue.pop_front() {
        let document: OciDocument = files.json(&file)?;
        for child in document.manifests.unwrap_or_default() {
            count += 1;
            check_count(count)?;
            // An index also lists the platforms that were not saved.
            if files.contains(&child.file()) {
                queue.push_back((child.file(), name.clone().or_else(|| child.name())));
            }
        }
        if let Some(config) = document.config {
            let layers = document.layers.unwrap_or_default();
            images.push(Image {
                name,
                config: config.file(),
                layers: layers.iter().map(Descriptor::file).collect(),
            });
        }
    }
    Ok(images)
}

/// Returns the only image, or this machine's variant of a multi-platform image.
fn select(files: &Files, images: Vec<Image>) -> io::Result<Image> {
    let mut found: Vec<(Image, String)> = Vec::new();
    for image in images {
        let Platform { os, architecture } = files.json(&image.config)?;
        // Docker stores build metadata (attestations) as images without a real architecture.
        let is_attestation = matches!(architecture.as_str(), "" | "unknown");
        if !is_attestation && found.iter().all(|(other, _)| other.config != image.config) {
            found.push((image, format!("{os:.20}/{architecture:.20}")));
        }
    }
    let host = format!("linux/{}", host_architecture());
    let has_one_name = found.iter().all(|(image, _)| image.name == found[0].0.name);
    if has_one_name && found.iter().any(|(_, platform)| *platform == host) {
        found.retain(|(_, platform)| *platform == host);
    }
    if found.len() > 1 {
        let describe = |(image, platform): &(Image, String)| {
            let name = image.name.as_deref().unwrap_or("untagged");
            format!("{name} for {}", platform.escape_debug())
        };
        let list = found.iter().map(describe).collect::<Vec<_>>().join(", ");
        return Err(invalid(format!(
            "it contains several images ({list}); save only one"
        )));
    }
    let image = found.pop().map(|(image, _)| image);
    image.ok_or_else(|| invalid("it contains no image; save the image again"))
}

/// Names are shown in terminals, so they must not contain control characters.
fn first_printable<'a>(mut names: impl Iterator<Item = &'a String>) -> Option<String> {
    let is_printable = |name: &&String| {
        (1..=MAX_NAME).contains(&name.len()) && name.bytes().all(|byte| byte.is_ascii_graphic())
    };
    names.find(is_printable).cloned()
}

fn check_count(manifests: usize) -> io::Result<()> {
    if manifests > MAX_MANIFESTS {
        return Err(invalid(format!(
            "it lists more than {MAX_MANIFESTS} manifests; save only one image"
        )));
    }
    Ok(())
}
