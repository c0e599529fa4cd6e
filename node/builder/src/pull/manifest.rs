//! Resolves an image reference to the OCI manifest and configuration for this node's platform.

use std::collections::BTreeSet;

use fleet_images::{ImageConfig, host_architecture, layer};
use oci_spec::distribution::Reference;
use oci_spec::image::Descriptor;
use serde::Deserialize;

use super::client::Client;
use crate::error::Error;
use crate::{output, sha256};

const MAX_NESTED_INDEXES: usize = 3;

pub(super) struct Image {
    /// The SHA-256, in hex and without a prefix, of what the reference names, which may be an
    /// index.
    pub digest: String,
    pub raw_config: Vec<u8>,
    pub config: ImageConfig,
    /// One for each of `config.layers`.
    pub layers: Vec<Descriptor>,
}

/// An index or an image manifest, in OCI or Docker format.
#[derive(Deserialize)]
struct Manifest {
    manifests: Option<Vec<Descriptor>>,
    config: Option<Descriptor>,
    layers: Option<Vec<Descriptor>>,
}

pub(super) async fn resolve(client: &Client, reference: &Reference) -> Result<Image, Error> {
    let parse = |json: &[u8]| {
        serde_json::from_slice::<Manifest>(json)
            .map_err(|error| client.invalid(format!("cannot parse the manifest: {error}")))
    };
    let name = reference.digest().or(reference.tag()).unwrap_or("latest");
    let json = fetch(client, "manifests", name).await?;
    let mut manifest = parse(&json)?;
    for _ in 0..MAX_NESTED_INDEXES {
        let Some(entries) = &manifest.manifests else {
            break;
        };
        let digest = choose_platform(entries)?.digest();
        manifest = parse(&fetch(client, "manifests", digest.as_ref()).await?)?;
    }
    let Some(config) = manifest.config else {
        return Err(client.invalid("the manifest is not in OCI or Docker schema 2 format"));
    };
    let raw_config = fetch(client, "blobs", config.digest().as_ref()).await?;
    let config = output::parse_config(&raw_config)?;
    let layers = manifest.layers.unwrap_or_default();
    if layers.len() != config.layers.len() {
        return Err(client.invalid("the manifest and the configuration list different layers"));
    }
    if layers
        .iter()
        .any(|blob| blob.size() > layer::MAX_LAYER_BYTES)
    {
        return Err(client.invalid(format!(
            "a layer is larger than {} GiB",
            layer::MAX_LAYER_BYTES >> 30
        )));
    }
    Ok(Image {
        digest: sha256(json),
        raw_config,
        config,
        layers,
    })
}

/// `name` is a tag or a digest. Only with a digest is the content verified.
async fn fetch(client: &Client, kind: &str, name: &str) -> Result<Vec<u8>, Error> {
    let body = client.document(&format!("{kind}/{name}")).await?;
    let actual = format!("sha256:{}", sha256(&body));
    if name.contains(':') && name != actual {
        return Err(client.invalid(format!("expected digest {name}, got {actual}")));
    }
    Ok(body)
}

fn choose_platform(entries: &[Descriptor]) -> Result<&Descriptor, Error> {
    let name = |entry: &Descriptor| {
        let platform = entry.platform().as_ref()?;
        Some(format!("{}/{}", platform.os(), platform.architecture()))
    };
    let host_platform = format!("linux/{}", host_architecture());
    entries
        .iter()
        .filter(|entry| name(entry).as_ref() == Some(&host_platform))
        // The lowest variant runs on every processor of the architecture.
        .min_by_key(|entry| entry.platform().as_ref().map(|platform| platform.variant()))
        .or_else(|| entries.iter().find(|entry| entry.platform().is_none()))
        .ok_or_else(|| {
            let mut found: BTreeSet<_> = entries.iter().filter_map(name).collect();
            // Attestations, which are not images, are listed with this platform.
            found.remove("unknown/unknown");
            Error::Platform {
                found: Vec::from_iter(found).join(", "),
            }
        })
}
