//! The bucket and its keys, which are encrypted in the state. Only control nodes can decrypt them.

use fleet_local::trust::{RECOVERY_KEY_PURPOSE, SECRET_KEY_PURPOSE};
use fleet_model::{
    State,
    cluster::offsite::{Bucket, Location},
};
use fleet_offsite::{Error, RecoveryKey, Repository};
use fleet_proto::v1;
use fleet_trust::ClusterKey;

pub(crate) fn repository(
    key: &ClusterKey,
    state: &State,
    bucket: &Bucket,
) -> Result<Repository, Error> {
    let client =
        fleet_offsite::Bucket::new(&location_to_api(&bucket.location), &keys(key, bucket)?);
    let (recovery_key, _) = recovery_key(key, state).ok_or_else(undecryptable)?;
    Ok(Repository::new(client?, recovery_key))
}

pub(crate) fn keys(key: &ClusterKey, bucket: &Bucket) -> Result<v1::BucketKeys, Error> {
    let secret_key = open(key, SECRET_KEY_PURPOSE, &bucket.sealed_secret_key);
    Ok(v1::BucketKeys {
        access_key_id: bucket.access_key_id.clone(),
        secret_key: secret_key.ok_or_else(undecryptable)?,
    })
}

pub(crate) fn seal_secret_key(key: &ClusterKey, keys: &v1::BucketKeys) -> Vec<u8> {
    key.seal(SECRET_KEY_PURPOSE, keys.secret_key.as_bytes())
}

/// Returns the recovery key with the id of the request that created it. `None` if there is none, or
/// if the cluster was restored without its cluster key.
pub(crate) fn recovery_key(key: &ClusterKey, state: &State) -> Option<(RecoveryKey, String)> {
    let sealed = state.backups.sealed_recovery_key.as_ref()?;
    let text = open(key, RECOVERY_KEY_PURPOSE, sealed)?;
    let (recovery_key, request_id) = text.split_once('\n')?;
    Some((
        RecoveryKey::parse(recovery_key).ok()?,
        request_id.to_owned(),
    ))
}

/// The request id is stored too, so that a retry of that request can return the key, and no other
/// request can.
pub(crate) fn seal_recovery_key(
    key: &ClusterKey,
    recovery_key: &RecoveryKey,
    request_id: &str,
) -> Vec<u8> {
    let text = format!("{}\n{request_id}", recovery_key.reveal());
    key.seal(RECOVERY_KEY_PURPOSE, text.as_bytes())
}

fn open(key: &ClusterKey, purpose: &str, sealed: &[u8]) -> Option<String> {
    String::from_utf8(key.open(purpose, sealed).ok()?).ok()
}

fn undecryptable() -> Error {
    Error::Invalid {
        message: "the cluster key does not decrypt the keys of the bucket".to_owned(),
        hint: "set it up again: fleet cluster backup bucket s3://BUCKET/PREFIX",
    }
}

pub(crate) fn location_to_api(location: &Location) -> v1::BucketLocation {
    let Location {
        url,
        endpoint,
        region,
        host_style,
        ca_pem,
    } = location.clone();
    v1::BucketLocation {
        url,
        endpoint,
        region,
        host_style,
        ca_pem,
    }
}

pub(crate) fn location_from_api(location: v1::BucketLocation) -> Location {
    let v1::BucketLocation {
        url,
        endpoint,
        region,
        host_style,
        ca_pem,
    } = location;
    Location {
        url,
        endpoint,
        region,
        host_style,
        ca_pem,
    }
}
