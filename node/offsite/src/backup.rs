//! The plaintext of a backup object: a tar archive, so that it can be read without fleet.

use std::io::{self, Read};

use fleet_blobs::Digest;
use fleet_trust::ClusterKey;
use serde::{Deserialize, Serialize};

use crate::{Error, RecoveryKey, encryption::Plaintext};

/// Raised only by a change that older versions would misread.
const FORMAT: u32 = 1;
/// The first file, so that pruning can stop reading after it.
const CONTENTS: &str = "contents.json";
const CLUSTER_KEY: &str = "cluster-key";
const STATE: &str = "state.backup";

/// A backup without the bytes of its blobs.
pub struct Backup {
    pub contents: Contents,
    pub cluster_key: ClusterKey,
    /// A backup file as `fleet cluster backup FILE` writes it.
    pub state: Vec<u8>,
}

/// The blobs that the state of a backup refers to.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Contents {
    /// Those in the bucket.
    pub blobs: Vec<Blob>,
    /// Those that no control node could provide.
    pub missing: Vec<Blob>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Blob {
    pub digest: Digest,
    pub size: u64,
    /// What it belongs to, for a person.
    pub description: String,
}

#[derive(Serialize, Deserialize)]
struct ContentsFile {
    format: u32,
    #[serde(default)]
    blobs: Vec<BlobEntry>,
    #[serde(default)]
    missing: Vec<BlobEntry>,
}

#[derive(Serialize, Deserialize)]
struct BlobEntry {
    description: String,
    /// The name in `blobs/`, for a reader without fleet.
    object: String,
    digest: String,
    size: u64,
}

impl Backup {
    pub(crate) fn encode(&self, key: &RecoveryKey, taken_ms: u64) -> io::Result<Vec<u8>> {
        let entry = |blob: &Blob| BlobEntry {
            description: blob.description.clone(),
            object: key.blob_name(&blob.digest),
            digest: blob.digest.to_string(),
            size: blob.size,
        };
        let contents = serde_json::to_vec_pretty(&ContentsFile {
            format: FORMAT,
            blobs: self.contents.blobs.iter().map(entry).collect(),
            missing: self.contents.missing.iter().map(entry).collect(),
        })?;
        let mut archive = tar::Builder::new(Vec::new());
        for (name, bytes) in [
            (CONTENTS, &contents[..]),
            (CLUSTER_KEY, self.cluster_key.reveal().as_bytes()),
            (STATE, &self.state),
        ] {
            let mut header = tar::Header::new_ustar();
            header.set_size(bytes.len() as u64);
            header.set_mode(0o600);
            header.set_mtime(taken_ms / 1_000);
            archive.append_data(&mut header, name, bytes)?;
        }
        archive.into_inner()
    }

    pub(crate) fn decode(mut plain: Plaintext) -> Result<Self, Error> {
        let contents = Contents::decode(&mut plain)?;
        let mut rest = || {
            let key = String::from_utf8(next_file(&mut plain, CLUSTER_KEY)?);
            let key = ClusterKey::parse(&key.map_err(io::Error::other)?);
            let state = next_file(&mut plain, STATE)?;
            // age detects a truncation only at the end.
            io::copy(&mut plain, &mut io::sink())?;
            io::Result::Ok((key.map_err(io::Error::other)?, state))
        };
        let (cluster_key, state) = rest().map_err(|error| plain.damaged(error))?;
        Ok(Self {
            contents,
            cluster_key,
            state,
        })
    }
}

impl Contents {
    /// Reads the start of a backup object.
    pub(crate) fn decode(plain: &mut Plaintext) -> Result<Self, Error> {
        let json = next_file(plain, CONTENTS).map_err(|error| plain.damaged(error))?;
        let file: ContentsFile = serde_json::from_slice(&json).map_err(|e| plain.damaged(e))?;
        if file.format != FORMAT {
            return Err(Error::NewerFormat(file.format));
        }
        let blob = |entry: BlobEntry| {
            Ok(Blob {
                digest: Digest::parse(&entry.digest)
                    .ok_or_else(|| plain.damaged("not a digest"))?,
                size: entry.size,
                description: entry.description,
            })
        };
        let blobs =
            |entries: Vec<BlobEntry>| entries.into_iter().map(blob).collect::<Result<_, Error>>();
        Ok(Self {
            blobs: blobs(file.blobs)?,
            missing: blobs(file.missing)?,
        })
    }
}

/// Reads the next file of a tar archive, which must be `name`, and the padding after it.
fn next_file(archive: &mut impl Read, name: &str) -> io::Result<Vec<u8>> {
    let mut block = [0; 512];
    archive.read_exact(&mut block)?;
    let header = tar::Header::from_byte_slice(&block);
    if *header.path_bytes() != *name.as_bytes() {
        return Err(io::Error::other(format!("it has no {name}")));
    }
    let (size, mut bytes) = (header.entry_size()?, Vec::new());
    if (archive.take(size).read_to_end(&mut bytes)? as u64) < size {
        return Err(io::ErrorKind::UnexpectedEof.into());
    }
    archive.read_exact(&mut block[..bytes.len().next_multiple_of(512) - bytes.len()])?;
    Ok(bytes)
}
