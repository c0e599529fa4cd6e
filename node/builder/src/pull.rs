//! Pulls an image from a registry or one of its mirrors.

mod client;
mod download;
mod manifest;

use std::fs;
use std::path::Path;

use futures::{StreamExt as _, TryStreamExt as _, stream};
use oci_spec::distribution::Reference;

use crate::cache::{self, Cache};
use crate::error::{Error, WithPath as _};
use crate::{Job, Record, log, output};
use client::Client;

const PARALLEL_DOWNLOADS: usize = 3;

pub(crate) fn pull(job: &Job, cache: &Cache, image: &str) -> Result<Record, Error> {
    let entry = cache.entry("pull", image)?;
    let (documents, downloads) = (entry.join("documents"), entry.join("downloads"));
    fs::create_dir_all(&downloads).with_path(&downloads)?;
    let outcome = try_servers(job, image, async |client, reference| {
        pull_from(job, client, reference, &documents, &downloads).await
    });
    // After an error other than a full disk, partial downloads are kept for the next pull.
    let is_empty = cache::list(&downloads).with_path(&downloads)?.is_empty();
    if is_empty || outcome.as_ref().err().is_none_or(Error::is_disk_full) {
        cache::remove(&downloads).with_path(&downloads)?;
    }
    if cache::list(&entry).with_path(&entry)?.is_empty() {
        cache::discard(&entry).with_path(&entry)?;
    }
    outcome.map_err(|cause| pull_error(image, cause))
}

/// Checks that `image` can be pulled, without downloading layers.
pub(crate) fn check(job: &Job, image: &str) -> Result<(), Error> {
    try_servers(job, image, async |client, reference| {
        manifest::resolve(client, reference, None).await.map(drop)
    })
    .map_err(|cause| pull_error(image, cause))
}

fn pull_error(image: &str, cause: Error) -> Error {
    Error::Pull {
        image: image.to_owned(),
        cause: Box::new(cause),
    }
}

/// Runs `action` with each mirror and then with the registry, until it succeeds. A full disk or a
/// refused login ends the attempts at once.
fn try_servers<T>(
    job: &Job,
    image: &str,
    action: impl AsyncFn(&Client, &Reference) -> Result<T, Error>,
) -> Result<T, Error> {
    let reference: Reference = image.parse()?;
    let attempt = |server: &str| {
        // Dropping the runtime waits for its blocking tasks, so two attempts never write one file.
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build();
        runtime.with_path("async runtime")?.block_on(async {
            let repository = match server.split_once('/') {
                Some((_, path)) => format!("{path}/{}", reference.repository()),
                None => reference.repository().to_owned(),
            };
            let client = Client::connect(job.registry(server), &repository).await?;
            action(&client, &reference).await
        })
    };
    for mirror in &job.registry(reference.registry()).mirrors {
        match attempt(mirror) {
            Err(error) if !error.is_disk_full() && !error.is_login_refused() => {
                log(format_args!("warning: skipping mirror: {error}"));
            }
            outcome => return outcome,
        }
    }
    attempt(reference.registry())
}

async fn pull_from(
    job: &Job,
    client: &Client,
    reference: &Reference,
    documents: &Path,
    downloads: &Path,
) -> Result<Record, Error> {
    log(format_args!("Pulling {reference} from {}", client.server()));
    let image = manifest::resolve(client, reference, Some(documents)).await?;
    let missing = output::missing_layers(job, &image.config);
    log(format_args!(
        "Digest sha256:{}, {} of {} layers to download",
        image.digest,
        missing.len(),
        image.layers.len()
    ));
    let layers = stream::iter(missing).map(async |(position, id)| {
        let file = download::download(client, &image.layers[position], downloads).await?;
        let directory = job.output.clone();
        tokio::task::spawn_blocking(move || output::encode_layer(&directory, &id, &file))
            .await
            .with_path(&job.output)?
    });
    let new_layers = layers
        .buffer_unordered(PARALLEL_DOWNLOADS)
        .try_collect()
        .await?;
    let pinned = match reference.digest() {
        Some(_) => reference.to_string(),
        None => format!("{reference}@sha256:{}", image.digest),
    };
    Ok(Record {
        config: String::from_utf8_lossy(&image.raw_config).into_owned(),
        pinned: Some(pinned),
        new_layers,
    })
}
