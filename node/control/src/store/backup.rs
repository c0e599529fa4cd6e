//! Backup files: the state at one log index and, optionally, the artefacts. See
//! docs/reference/backups.md.
//!
//! A backup is read twice before it is used: first to verify its checksums, then to decode the
//! state and compare its hash with the header. Secrets that are encrypted in the state stay
//! encrypted in the backup.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::{self, BufReader, Read, Write};
use std::path::Path;

use fleet_model::{
    State,
    ids::{Digest, NodeId},
    rules::coverage::{self, Coverage},
};
use fleet_trust::hex;
use fleet_wire::Wire as _;

use super::codec::{self, DecodeError};
use fleet_blobs::{Object, Store};
use fleet_raft::framed::{self, Header, Reader, Writer};

#[derive(Clone, PartialEq, prost::Message)]
pub struct BackupHeader {
    #[prost(string, tag = "1")]
    pub cluster_id: String,
    #[prost(string, tag = "2")]
    pub cluster_name: String,
    /// The index of the last applied command.
    #[prost(uint64, tag = "3")]
    pub index: u64,
    /// The Raft term at the time of the backup.
    #[prost(uint64, tag = "4")]
    pub term: u64,
    /// The node that wrote the backup.
    #[prost(uint64, tag = "5")]
    pub node_id: u64,
    /// When the backup was taken, in milliseconds since 1970.
    #[prost(uint64, tag = "6")]
    pub taken_ms: u64,
    /// The result of [`codec::hash`].
    #[prost(bytes = "bytes", tag = "7")]
    pub state_hash: bytes::Bytes,
    /// The version of fleet that wrote the backup.
    #[prost(string, tag = "8")]
    pub version: String,
    #[prost(bool, tag = "9")]
    pub with_artefacts: bool,
    /// The number of artefacts after the state. Each follows a message with its digest and size.
    #[prost(uint64, tag = "10")]
    pub artefacts: u64,
    /// The total size of the artefacts.
    #[prost(uint64, tag = "11")]
    pub artefact_bytes: u64,
}

impl Header for BackupHeader {
    const KIND: &'static str = "backup";
    const MAGIC: &'static [u8; 8] = b"FLEETBAK";
    const VERSION: u32 = 1;
}

/// A backup cannot be written or used.
#[derive(Debug, thiserror::Error)]
pub enum BackupError {
    #[error(transparent)]
    Frame(framed::Error),
    #[error("the backup cannot be read or written")]
    Io(#[from] io::Error),
    #[error("the state in the backup cannot be decoded")]
    State(#[source] DecodeError),
    #[error("the state in the backup has the hash {found}, but its header has {expected}")]
    Hash { expected: String, found: String },
    #[error("the header of the backup has index {header}, but its state has index {state}")]
    Index { header: u64, state: u64 },
    #[error("artefact {digest} is missing; try again, or back up without artefacts")]
    Missing { digest: Digest },
    #[error("an artefact of the backup is damaged")]
    Artefact(#[from] fleet_blobs::store::Error),
}

impl From<framed::Error> for BackupError {
    fn from(error: framed::Error) -> Self {
        match error {
            framed::Error::Io(error) => Self::Io(error),
            other => Self::Frame(other),
        }
    }
}

/// The contents of a backup and the node that writes it.
pub(crate) struct BackupContents {
    pub(crate) state: State,
    pub(crate) term: u64,
    pub(crate) node: NodeId,
    pub(crate) taken: fleet_model::Time,
    /// `None` to back up only the state.
    pub(crate) artefacts: Option<Vec<Object>>,
}

impl BackupContents {
    /// Returns the file header. Reads the whole state to compute its hash.
    pub(crate) fn header(&self) -> BackupHeader {
        let artefacts = self.artefacts.as_deref().unwrap_or_default();
        BackupHeader {
            cluster_id: self.state.cluster.id.clone(),
            cluster_name: self.state.cluster.name.clone(),
            index: self.state.index,
            term: self.term,
            node_id: self.node.0,
            taken_ms: self.taken.0,
            state_hash: codec::hash(&self.state).to_vec().into(),
            version: env!("CARGO_PKG_VERSION").to_owned(),
            with_artefacts: self.artefacts.is_some(),
            artefacts: artefacts.len() as u64,
            artefact_bytes: artefacts.iter().map(|object| object.size).sum(),
        }
    }

    pub(crate) fn coverage(&self) -> Coverage {
        let artefacts = self.artefacts.iter().flatten();
        let digests: BTreeSet<_> = artefacts.map(|object| &object.digest).collect();
        coverage::of(&self.state, |digest| digests.contains(digest))
    }

    /// Writes the whole file. Blocks, and does not sync `out`.
    pub(crate) fn write<W: Write>(
        &self,
        header: &BackupHeader,
        store: &Store,
        out: W,
    ) -> Result<W, BackupError> {
        let mut writer = Writer::new(out, header)?;
        codec::write_state(&self.state, &mut writer)?;
        for object in self.artefacts.iter().flatten() {
            write_artefact(&object.digest, store, &mut writer)?;
        }
        Ok(writer.finish()?)
    }
}

pub(super) fn write_artefact(
    digest: &Digest,
    store: &Store,
    out: &mut dyn Write,
) -> Result<(), BackupError> {
    // Verify the artefact now, so that damage is not first discovered during a restore.
    let file = store.open_verified(digest)?;
    let mut file = file.ok_or_else(|| BackupError::Missing {
        digest: digest.clone(),
    })?;
    let size = file.metadata()?.len();
    codec::write_delimited(&(digest.clone(), size), out)?;
    io::copy(&mut file, out)?;
    Ok(())
}

/// Verifies the next artefact, copies it into `store`, and returns its digest.
pub(super) fn read_artefact(input: &mut dyn Read, store: &Store) -> Result<Digest, BackupError> {
    let (digest, size) = next_artefact(input).map_err(BackupError::State)?;
    let mut upload = store.begin_upload()?;
    upload.raise_size_limit(size);
    let mut content = input.take(size);
    let mut chunk = vec![0; framed::BLOCK];
    loop {
        match content.read(&mut chunk)? {
            0 => break,
            read => upload.write(&chunk[..read])?,
        }
    }
    upload.finish(Some(&digest))?;
    Ok(digest)
}

/// Reads the digest and the size of the next artefact.
fn next_artefact(input: &mut dyn Read) -> Result<(Digest, u64), DecodeError> {
    let bytes = codec::read_delimited(input)?;
    let bytes = bytes.ok_or_else(|| io::Error::from(io::ErrorKind::UnexpectedEof))?;
    Ok(<(Digest, u64)>::decode(&bytes)?)
}

/// A backup whose checksums and state hash have been verified.
pub struct Backup {
    pub header: BackupHeader,
    pub state: State,
    body: Reader<Box<dyn Read + Send>, BackupHeader>,
}

impl Backup {
    /// Reads and checks a backup. Blocks.
    ///
    /// # Errors
    /// A different [`BackupError`] for each kind of damage.
    pub fn open(path: &Path) -> Result<Self, BackupError> {
        Self::read(|| Ok(Box::new(BufReader::new(File::open(path)?))))
    }

    /// Like [`Self::open`], for the content of a file.
    pub fn from_bytes(file: Vec<u8>) -> Result<Self, BackupError> {
        let file = bytes::Bytes::from(file);
        Self::read(|| Ok(Box::new(io::Cursor::new(file.clone()))))
    }

    fn read(source: impl Fn() -> io::Result<Box<dyn Read + Send>>) -> Result<Self, BackupError> {
        let open = || Ok::<_, BackupError>(Reader::<_, BackupHeader>::new(source()?)?);
        let header = open()?.verify()?;
        let mut body = open()?;
        let state = codec::read_state(&mut body).map_err(BackupError::State)?;
        let found = codec::hash(&state);
        if found[..] != header.state_hash[..] {
            return Err(BackupError::Hash {
                expected: hex(&header.state_hash),
                found: hex(&found),
            });
        }
        if state.index != header.index {
            return Err(BackupError::Index {
                header: header.index,
                state: state.index,
            });
        }
        Ok(Self {
            header,
            state,
            body,
        })
    }

    /// Returns the hash of the state in hexadecimal.
    pub fn hash(&self) -> String {
        hex(&self.header.state_hash)
    }

    /// Verifies the digest of each artefact in the backup and copies it into `store`. Returns the
    /// number of artefacts. Blocks.
    ///
    /// # Errors
    /// If an artefact is damaged or cannot be read or written.
    pub fn artefacts_into(&mut self, store: &Store) -> Result<u64, BackupError> {
        for _ in 0..self.header.artefacts {
            read_artefact(&mut self.body, store)?;
        }
        Ok(self.header.artefacts)
    }
}

#[cfg(test)]
mod tests;
