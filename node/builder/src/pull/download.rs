//! Downloads a blob to a file, continuing where an earlier request or builder process stopped.

use std::fs::File;
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use fleet_images::Sha256;
use fleet_images::space;
use oci_spec::image::Descriptor;
use reqwest::StatusCode;

use super::client::{Backoff, Client};
use crate::error::{Error, WithPath as _};
use crate::log;

const PROGRESS_INTERVAL: Duration = Duration::from_secs(3);

struct Download<'a> {
    client: &'a Client,
    blob: &'a Descriptor,
    path: PathBuf,
    file: File,
    length: u64,
    hash: Sha256,
}

/// Returns the path of the complete, verified blob.
pub(super) async fn download(
    client: &Client,
    blob: &Descriptor,
    directory: &Path,
) -> Result<PathBuf, Error> {
    let hex = blob
        .as_digest_sha256()
        .ok_or_else(|| client.invalid("a layer digest is not SHA-256"))?;
    let path = directory.join(hex);
    let mut file = File::options()
        .read(true)
        .append(true)
        .create(true)
        .open(&path)
        .with_path(&path)?;
    let mut hash = Sha256::default();
    let length = io::copy(&mut file, &mut hash).with_path(&path)?;
    let mut download = Download {
        client,
        blob,
        path,
        file,
        length,
        hash,
    };
    // If a resumed download has the wrong digest, try once more from the start: the bytes that were
    // already in the file may be damaged.
    let attempts = if length > 0 { 2 } else { 1 };
    for _ in 0..attempts {
        download.complete().await?;
        if download.hash.digest().as_str() == hex {
            download.report("downloaded");
            return Ok(download.path);
        }
        download.truncate()?;
    }
    Err(client.invalid(format!("layer {hex:.12} does not match its digest")))
}

impl Download<'_> {
    async fn complete(&mut self) -> Result<(), Error> {
        let mut backoff = Backoff::default();
        let mut furthest = self.length;
        while self.length < self.blob.size() {
            if let Err(error) = self.request_rest().await {
                // An attempt that made progress resets the number of retries.
                if self.length > furthest {
                    furthest = self.length;
                    backoff = Backoff::default();
                }
                backoff.wait(error).await?;
            }
        }
        Ok(())
    }

    async fn request_rest(&mut self) -> Result<(), Error> {
        space::ensure(&self.path, self.blob.size() - self.length)?;
        let path = format!("blobs/{}", self.blob.digest());
        let mut response = self.client.get(&path, self.length).await?;
        if response.status() == StatusCode::PARTIAL_CONTENT {
            self.report("resuming at");
        } else {
            self.truncate()?;
        }
        let mut last_report = Instant::now();
        while self.length < self.blob.size() {
            let chunk = self.client.chunk(&mut response).await?;
            let chunk = chunk.ok_or_else(|| self.client.unreachable("the response ended early"))?;
            space::ensure(&self.path, chunk.len() as u64)?;
            self.file.write_all(&chunk).with_path(&self.path)?;
            self.hash.update(&chunk);
            self.length += chunk.len() as u64;
            if last_report.elapsed() > PROGRESS_INTERVAL {
                self.report("downloaded");
                last_report = Instant::now();
            }
        }
        Ok(())
    }

    fn truncate(&mut self) -> Result<(), Error> {
        self.length = 0;
        self.hash = Sha256::default();
        self.file.set_len(0).with_path(&self.path)
    }

    fn report(&self, state: &str) {
        let [done, total] = [self.length, self.blob.size()].map(|bytes| bytes as f64 / 1e6);
        let name = self.blob.digest().digest();
        log(format_args!(
            "Layer {name:.12}: {state} {done:.1} of {total:.1} MB"
        ));
    }
}
