//! The objects below the prefix of a bucket.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::Duration,
};

use bytes::Bytes;
use fleet_proto::v1::{BucketKeys, BucketLocation};
use futures::{StreamExt as _, TryStreamExt as _};
use object_store::{
    BackoffConfig, GetOptions, GetRange, MultipartId, ObjectStore as _, ObjectStoreExt as _,
    RetryConfig,
    aws::{AmazonS3, AmazonS3Builder, AwsAuthorizer, AwsCredential, Checksum},
    client::{HttpRequestBody, HttpService as _},
    multipart::{MultipartStore as _, PartId},
    path::Path,
};
use tokio::sync::mpsc;

use crate::{
    Error,
    encryption::Parts,
    location::Location,
    transport::{Transport, elements, explain},
};

const MAX_KEY_BYTES: usize = 256;

/// A client for one bucket and prefix. Clones share its connections.
#[derive(Clone)]
pub struct Bucket(Arc<Inner>);

struct Inner {
    store: AmazonS3,
    /// A bucket with object lock requires checksums, and some services refuse them. So this client
    /// uploads once the bucket has asked for one.
    checksum_store: AmazonS3,
    needs_checksum: AtomicBool,
    is_versioned: AtomicBool,
    location: Location,
    transport: Transport,
    credential: AwsCredential,
}

/// An object in a listing.
pub(crate) struct Object {
    /// Relative to the directory that was listed.
    pub(crate) name: String,
    pub(crate) bytes: u64,
    pub(crate) written_ms: u64,
}

impl Bucket {
    /// Checks the arguments, and sends no request.
    pub fn new(location: &BucketLocation, keys: &BucketKeys) -> Result<Self, Error> {
        let is_valid = |key: &str| {
            (1..=MAX_KEY_BYTES).contains(&key.len()) && key.bytes().all(|b| b.is_ascii_graphic())
        };
        if !is_valid(&keys.access_key_id) || !is_valid(&keys.secret_key) {
            return Err(Error::invalid(
                "the access key id or the secret key is not valid",
                "each has 1 to 256 ASCII characters, without spaces",
            ));
        }
        let transport = Transport::new(&location.ca_pem)?;
        let location = Location::parse(location)?;
        // `new` reads no variables. Without keys, the client would ask a cloud's metadata service.
        let store = AmazonS3Builder::new()
            .with_access_key_id(&keys.access_key_id)
            .with_secret_access_key(&keys.secret_key)
            .with_bucket_name(&location.bucket)
            .with_region(&location.region)
            // With this option the endpoint is used as it is, and `base` has the bucket already.
            .with_virtual_hosted_style_request(true)
            .with_endpoint(&location.base)
            .with_http_connector(transport.clone())
            // Some services lack the bulk call.
            .with_disable_bulk_delete(true)
            .with_retry(retries());
        let checksum_store = store.clone().with_checksum_algorithm(Checksum::SHA256);
        Ok(Self(Arc::new(Inner {
            checksum_store: checksum_store.build()?,
            store: store.build()?,
            needs_checksum: AtomicBool::new(false),
            is_versioned: AtomicBool::new(false),
            location,
            transport,
            credential: AwsCredential {
                key_id: keys.access_key_id.clone(),
                secret_key: keys.secret_key.clone(),
                token: None,
            },
        })))
    }

    /// Returns the full name of an object or a directory.
    pub(crate) fn path(&self, name: &str) -> Path {
        Path::from(format!("{}/{name}", self.0.location.prefix))
    }

    /// Returns all objects below `directory`.
    pub(crate) async fn list(&self, directory: &str) -> Result<Vec<Object>, Error> {
        let directory = self.path(directory);
        let start = format!("{directory}/");
        let (mut listing, mut objects) = (self.0.store.list(Some(&directory)), Vec::new());
        while let Some(object) = listing.try_next().await.map_err(explain_listing)? {
            if let Some(name) = object.location.as_ref().strip_prefix(&start) {
                let written_ms = object.last_modified.timestamp_millis();
                objects.push(Object {
                    name: name.to_owned(),
                    bytes: object.size,
                    written_ms: written_ms.try_into().unwrap_or(0),
                });
            }
        }
        Ok(objects)
    }

    /// Returns the names of the directories directly below the prefix.
    pub(crate) async fn directories(&self) -> Result<Vec<String>, Error> {
        let listing = self.0.store.list_with_delimiter(Some(&self.path(""))).await;
        let directories = listing.map_err(explain_listing)?.common_prefixes;
        let names = directories.iter().filter_map(Path::filename);
        Ok(names.map(str::to_owned).collect())
    }

    /// Uploads an object, which becomes visible only when it is complete, and returns its size.
    /// `progress` receives the size of each part that was uploaded.
    pub(crate) async fn put(
        &self,
        name: &str,
        mut parts: Parts,
        progress: impl Fn(u64),
    ) -> Result<u64, Error> {
        let (path, first) = (self.path(name), parts.next().await?);
        let (size, bytes) = (first.bytes.len() as u64, Bytes::from(first.bytes));
        let (store, upload) = loop {
            let has_checksum = self.0.needs_checksum.load(Relaxed);
            let store = if has_checksum {
                &self.0.checksum_store
            } else {
                &self.0.store
            };
            match self
                .put_first(store, &path, bytes.clone(), first.is_last)
                .await
            {
                Err(Error::Checksum(_)) if !has_checksum => {
                    self.0.needs_checksum.store(true, Relaxed)
                }
                result => break (store, result?),
            }
        };
        drop(bytes);
        progress(size);
        let Some((id, part)) = upload else {
            return Ok(size);
        };
        let rest = put_rest(store, &path, &id, part, parts, progress).await;
        Ok(size + abort_on_error(store, &path, &id, rest).await?)
    }

    /// Returns the multipart upload and its first part, unless `bytes` is the whole object.
    async fn put_first(
        &self,
        store: &AmazonS3,
        path: &Path,
        bytes: Bytes,
        is_whole: bool,
    ) -> Result<Option<(MultipartId, PartId)>, Error> {
        if is_whole {
            let version = store.put(path, bytes.into()).await?.version;
            self.0
                .is_versioned
                .store(version.is_some_and(|it| it != "null"), Relaxed);
            return Ok(None);
        }
        let id = store.create_multipart(path).await?;
        let part = store.put_part(path, &id, 0, bytes.into()).await;
        let part = abort_on_error(store, path, &id, part.map_err(Error::from)).await?;
        Ok(Some((id, part)))
    }

    /// Whether the last small upload has shown that the bucket keeps deleted objects.
    pub(crate) fn is_versioned(&self) -> bool {
        self.0.is_versioned.load(Relaxed)
    }

    /// Sends the content of an object to `chunks`, until it ends or the receiver is dropped.
    pub(crate) async fn get(&self, name: &str, chunks: mpsc::Sender<Bytes>) -> Result<(), Error> {
        let path = self.path(name);
        let failed = |error: object_store::Error| match explain(&error) {
            Error::Missing(_) => Error::Missing(path.to_string()),
            other => other,
        };
        let mut offset = 0;
        // The S3 client resumes a download only during its first seconds. This loop resumes it for
        // as long as each attempt makes progress.
        'attempt: loop {
            let start = offset;
            let options = GetOptions {
                range: (start > 0).then_some(GetRange::Offset(start)),
                ..GetOptions::default()
            };
            let response = self.0.store.get_opts(&path, options).await;
            let mut body = response.map_err(failed)?.into_stream();
            while let Some(chunk) = body.next().await {
                let chunk = match chunk {
                    Ok(chunk) => chunk,
                    Err(_) if offset > start => continue 'attempt,
                    Err(error) => return Err(failed(error)),
                };
                offset += chunk.len() as u64;
                if chunks.send(chunk).await.is_err() {
                    break;
                }
            }
            return Ok(());
        }
    }

    pub(crate) async fn delete(&self, name: &str) -> Result<(), Error> {
        let result = self.0.store.delete(&self.path(name)).await;
        match result.map_err(Error::from) {
            Err(Error::Missing(_)) => Ok(()),
            result => result,
        }
    }

    /// Aborts up to 1,000 unfinished multipart uploads below `directory`, and returns their number.
    /// Their parts are invisible, but are paid for.
    pub(crate) async fn abort_uploads(&self, directory: &str) -> Result<usize, Error> {
        let prefix = format!("{}/", self.path(directory));
        let listing = match self.list_uploads(&prefix).await {
            // Some services respond like this if there never was an upload.
            Err(Error::Missing(_)) => return Ok(0),
            listing => listing?,
        };
        let mut aborted = 0;
        for upload in elements(&listing, "Upload") {
            let field = |name| elements(upload, name).next();
            let key = field("Key").filter(|key| key.starts_with(&prefix));
            if let Some((key, id)) = key.zip(field("UploadId")) {
                let (path, id) = (Path::from(key), id.to_owned());
                self.0.store.abort_multipart(&path, &id).await?;
                aborted += 1;
            }
        }
        Ok(aborted)
    }

    /// Calls ListMultipartUploads, which the S3 client lacks.
    async fn list_uploads(&self, prefix: &str) -> Result<String, Error> {
        let Location { base, region, .. } = &self.0.location;
        let url = format!("{base}?prefix={}&uploads=", prefix.replace('/', "%2F"));
        let request = http::Request::get(url).body(HttpRequestBody::empty());
        let mut request = request.map_err(|error| explain(&error))?;
        AwsAuthorizer::new(&self.0.credential, "s3", region)
            .try_authorize(&mut request, None)
            .map_err(|error| explain(&error))?;
        let response = self.0.transport.call(request).await;
        let body = response.map_err(|error| explain(&error))?.into_body();
        let body = body.bytes().await.map_err(|error| explain(&error))?;
        Ok(String::from_utf8_lossy(&body).into_owned())
    }
}

/// A listing names no object. If one is missing, the server has taken the name of the bucket for it.
fn explain_listing(error: object_store::Error) -> Error {
    match explain(&error) {
        Error::Missing(_) => Error::BucketInEndpoint,
        other => other,
    }
}

/// Uploads the parts after `first`, completes the upload, and returns their size.
async fn put_rest(
    store: &AmazonS3,
    path: &Path,
    id: &MultipartId,
    first: PartId,
    mut parts: Parts,
    progress: impl Fn(u64),
) -> Result<u64, Error> {
    let (mut uploaded, mut total) = (vec![first], 0);
    loop {
        let part = parts.next().await?;
        let size = part.bytes.len() as u64;
        let result = store
            .put_part(path, id, uploaded.len(), part.bytes.into())
            .await;
        uploaded.push(result?);
        progress(size);
        total += size;
        if part.is_last {
            store.complete_multipart(path, id, uploaded).await?;
            return Ok(total);
        }
    }
}

/// If this fails too, or the task is dropped, [`Bucket::abort_uploads`] removes the parts later.
async fn abort_on_error<T>(
    store: &AmazonS3,
    path: &Path,
    id: &MultipartId,
    result: Result<T, Error>,
) -> Result<T, Error> {
    if result.is_err()
        && let Err(error) = store.abort_multipart(path, id).await
    {
        tracing::warn!(error = %explain(&error), %path, "cannot abort an upload");
    }
    result
}

/// Enough for a lost connection or a busy server. After a longer outage the whole backup is
/// repeated, and skips what the bucket has by then.
fn retries() -> RetryConfig {
    RetryConfig {
        backoff: BackoffConfig {
            init_backoff: Duration::from_millis(250),
            max_backoff: Duration::from_secs(5),
            base: 3.0,
        },
        max_retries: 4,
        retry_timeout: Duration::from_secs(45),
    }
}
