//! Stores the route table on disk, so that the ingress can start without the control plane.

use std::fs::File;
use std::io;
use std::path::PathBuf;

use anyhow::{Context as _, Result, ensure};
use fleet_proto::internal::DurableTable;
use prost::Message as _;

use crate::config::write_atomic;

/// The file starts with "FLIT", the format version, and the CRC-32C of the rest.
const MAGIC: &[u8; 5] = b"FLIT\x01";
const HEADER: usize = MAGIC.len() + 4;

#[derive(Clone, Debug)]
pub(crate) struct TableStore {
    path: PathBuf,
}

impl TableStore {
    pub(crate) fn new(path: PathBuf) -> Self {
        Self { path }
    }

    /// Returns the stored table, or `None` if there is no file.
    pub(crate) fn load(&self) -> Result<Option<DurableTable>> {
        let path = self.path.display();
        let bytes = match std::fs::read(&self.path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            read => read.with_context(|| format!("failed to read {path}"))?,
        };
        ensure!(
            bytes.len() >= HEADER && bytes.starts_with(MAGIC),
            "{path} is not a route table in a supported format"
        );
        let (header, body) = bytes.split_at(HEADER);
        let checksum = crc32c::crc32c(body).to_le_bytes();
        ensure!(header.ends_with(&checksum), "{path} has a wrong checksum");
        let table =
            DurableTable::decode(body).with_context(|| format!("failed to decode {path}"))?;
        Ok(Some(table))
    }

    /// Replaces the file atomically.
    pub(crate) fn save(&self, table: &DurableTable) -> Result<()> {
        let body = table.encode_to_vec();
        let checksum = crc32c::crc32c(&body).to_le_bytes();
        self.replace(&[&MAGIC[..], &checksum, &body].concat())
            .with_context(|| format!("failed to write {}", self.path.display()))
    }

    fn replace(&self, bytes: &[u8]) -> io::Result<()> {
        self.path.parent().map_or(Ok(()), std::fs::create_dir_all)?;
        // Take a lock, because both processes write this file while one ingress replaces another.
        let lock = File::create(self.path.with_extension("lock"))?;
        lock.lock()?;
        write_atomic(&self.path, bytes, 0o600)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_damaged_file_is_rejected() {
        let directory = tempfile::tempdir().expect("a directory");
        let store = TableStore::new(directory.path().join("ingress/table.pb"));
        assert!(store.load().expect("no file").is_none());

        let table = DurableTable {
            cluster_id: "c1".to_owned(),
            node_id: 3,
            ..Default::default()
        };
        store.save(&table).expect("save");
        assert_eq!(store.load().expect("load"), Some(table));

        let valid = std::fs::read(&store.path).expect("read");
        for at in 0..valid.len() {
            let mut damaged = valid.clone();
            damaged[at] ^= 0x10;
            std::fs::write(&store.path, &damaged).expect("write");
            assert!(
                store.load().is_err(),
                "a change of byte {at} was not detected"
            );
            std::fs::write(&store.path, &valid[..at]).expect("write");
            assert!(store.load().is_err(), "truncation at {at} was not detected");
        }
    }
}
