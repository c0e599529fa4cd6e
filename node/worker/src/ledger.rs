//! The ledger is the worker's state file. It has the assignments that this worker has accepted,
//! their progress, and the fence of the latest message from the leader that it has applied. With
//! this file, a restarted agent neither loses a frontend nor starts one twice.
//!
//! The file is replaced atomically. It consists of an eight-byte magic, the length and the CRC-32C
//! of the body, and the body. A damaged file is reported differently from a missing one.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};

use fleet_model::{
    port::TransportPort,
    process::assignment::{Assignment, FrontendStatus},
};
use fleet_network::files::LoopbackPort;
use fleet_supervisor::disk::if_exists;
use fleet_wire::{Wire, with};

use fleet_local::config::write_atomic;

use super::{attachment::Binding, order::Fence};

const MAGIC: &[u8; 8] = b"FLTLEDG1";
const HEADER: usize = MAGIC.len() + 8;

/// The format version that this build writes.
pub(crate) const VERSION: u32 = 1;

/// The body of `worker/ledger.pb`.
#[derive(Clone, Debug, Default, PartialEq, Wire)]
pub(crate) struct WorkerLedger {
    #[wire(1)]
    pub(crate) version: u32,
    #[wire(2)]
    pub(crate) cluster_id: String,
    #[wire(3)]
    pub(crate) node_id: u64,
    /// The kernel's boot id at the time of writing.
    #[wire(4)]
    pub(crate) boot_id: String,
    #[wire(5, with = with::or_default)]
    pub(crate) applied: Fence,
    #[wire(6, with = skip_invalid)]
    pub(crate) frontends: Vec<LedgerFrontend>,
}

#[derive(Clone, Debug, PartialEq, Wire)]
pub(crate) struct LedgerFrontend {
    #[wire(1)]
    pub(crate) assignment: Assignment,
    #[wire(2)]
    pub(crate) status: FrontendStatus,
    /// The control plane has removed the frontend, but its files still have to be removed.
    #[wire(3)]
    pub(crate) gone: bool,
    /// The port on the node for the `port` of the manifest.
    #[wire(4, with = with::zero_is_none)]
    pub(crate) port: Option<u16>,
    /// The port on the node for each other port of the frontend.
    #[wire(2200)]
    pub(crate) extra_ports: BTreeMap<TransportPort, u16>,
    #[wire(3300)]
    pub(crate) loopback_ports: Vec<LoopbackPort>,
    /// `None` if 0.2.0 or earlier has started the frontend.
    #[wire(3301)]
    pub(crate) binding: Option<Binding>,
    /// The start of the main process was requested, or was about to be.
    #[wire(5)]
    pub(crate) start_requested: bool,
    /// When the process started, by the node's clock. 0 if it never ran.
    #[wire(6)]
    pub(crate) started_unix_ms: u64,
    /// The start of the init step was requested, or was about to be.
    #[wire(7)]
    pub(crate) init_requested: bool,
}

/// Skips entries that cannot be decoded, so that one entry does not invalidate the whole ledger.
mod skip_invalid {
    use fleet_wire::{Fields, Result, Value, Writer};

    use super::LedgerFrontend;

    pub(super) fn write(entries: &[LedgerFrontend], number: u32, out: &mut Writer) {
        for entry in entries {
            entry.write_present(number, out);
        }
    }

    pub(super) fn read(number: u32, fields: &Fields<'_>) -> Result<Vec<LedgerFrontend>> {
        let entries = fields.all(number).filter_map(|raw| {
            LedgerFrontend::read(raw)
                .inspect_err(|error| tracing::error!(%error, "skipping an invalid ledger entry"))
                .ok()
        });
        Ok(entries.collect())
    }
}

#[derive(Clone, Debug)]
pub(crate) struct Ledger {
    path: PathBuf,
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum LedgerError {
    #[error("could not read {path}")]
    Read { path: PathBuf, source: io::Error },
    #[error("could not write {path}")]
    Write { path: PathBuf, source: io::Error },
    #[error("{path} is damaged: {problem}")]
    Damaged {
        path: PathBuf,
        problem: &'static str,
    },
    #[error(
        "{path} was written by a newer fleetd (format {found}; this version supports {VERSION})"
    )]
    Newer { path: PathBuf, found: u32 },
}

impl LedgerError {
    pub(crate) fn is_disk_full(&self) -> bool {
        use io::ErrorKind::{QuotaExceeded, StorageFull};
        matches!(self, Self::Write { source, .. } if matches!(source.kind(), StorageFull | QuotaExceeded))
    }
}

impl Ledger {
    pub(crate) fn at(path: impl Into<PathBuf>) -> Self {
        Self { path: path.into() }
    }

    /// Returns `None` if the file does not exist.
    pub(crate) fn read(&self) -> Result<Option<WorkerLedger>, LedgerError> {
        let bytes = if_exists(std::fs::read(&self.path)).map_err(|source| LedgerError::Read {
            path: self.path.clone(),
            source,
        })?;
        let Some(bytes) = bytes else { return Ok(None) };
        let damaged = |problem| LedgerError::Damaged {
            path: self.path.clone(),
            problem,
        };
        let ledger = WorkerLedger::decode(body(&bytes).map_err(damaged)?)
            .map_err(|_| damaged("its content cannot be read"))?;
        if ledger.version > VERSION {
            return Err(LedgerError::Newer {
                path: self.path.clone(),
                found: ledger.version,
            });
        }
        Ok(Some(ledger))
    }

    /// Writes the file and syncs it.
    pub(crate) fn write(&self, ledger: &WorkerLedger) -> Result<(), LedgerError> {
        let body = ledger.encode();
        let mut bytes = Vec::with_capacity(HEADER + body.len());
        bytes.extend_from_slice(MAGIC);
        let length = u32::try_from(body.len()).unwrap_or(u32::MAX);
        bytes.extend_from_slice(&length.to_le_bytes());
        bytes.extend_from_slice(&crc32c::crc32c(&body).to_le_bytes());
        bytes.extend_from_slice(&body);
        // The file contains the variables of releases, including secrets.
        write_atomic(&self.path, &bytes, 0o600).map_err(|source| LedgerError::Write {
            path: self.path.clone(),
            source,
        })
    }

    /// Renames a damaged ledger for later inspection, and returns its new path.
    pub(crate) fn set_aside(&self) -> io::Result<PathBuf> {
        let aside = self.path.with_extension("damaged");
        std::fs::rename(&self.path, &aside)?;
        Ok(aside)
    }

    pub(crate) fn path(&self) -> &Path {
        &self.path
    }
}

fn body(bytes: &[u8]) -> Result<&[u8], &'static str> {
    let (magic, rest) = bytes
        .split_at_checked(MAGIC.len())
        .ok_or("it is too short")?;
    if magic != MAGIC {
        return Err("it has the wrong magic number");
    }
    let (length, rest) = rest.split_first_chunk::<4>().ok_or("it is too short")?;
    let (sum, body) = rest.split_first_chunk::<4>().ok_or("it is too short")?;
    if u64::from(u32::from_le_bytes(*length)) != body.len() as u64 {
        return Err("its length does not match");
    }
    if crc32c::crc32c(body) != u32::from_le_bytes(*sum) {
        return Err("its checksum does not match");
    }
    Ok(body)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    fn sample() -> WorkerLedger {
        WorkerLedger {
            version: VERSION,
            cluster_id: "c1".into(),
            node_id: 4,
            ..Default::default()
        }
    }

    #[test]
    fn a_written_ledger_is_read_back() {
        let dir = tempfile::tempdir().unwrap();
        let ledger = Ledger::at(dir.path().join("ledger.pb"));
        assert!(ledger.read().unwrap().is_none());
        ledger.write(&sample()).unwrap();
        assert_eq!(ledger.read().unwrap(), Some(sample()));
    }

    #[test]
    fn a_partly_written_temporary_file_does_not_affect_the_ledger() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("ledger.pb");
        let ledger = Ledger::at(&path);
        ledger.write(&sample()).unwrap();
        let whole = std::fs::read(&path).unwrap();
        // Try every length at which a crash could truncate the temporary file.
        for length in 0..whole.len() {
            std::fs::write(dir.path().join("ledger.pb.tmp"), &whole[..length]).unwrap();
            assert_eq!(ledger.read().unwrap(), Some(sample()));
        }
        ledger.write(&sample()).unwrap();
        assert_eq!(ledger.read().unwrap(), Some(sample()));
    }

    #[test]
    fn truncation_and_bit_flips_are_detected() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("ledger.pb");
        let ledger = Ledger::at(&path);
        ledger.write(&sample()).unwrap();
        let whole = std::fs::read(&path).unwrap();
        for length in 0..whole.len() {
            std::fs::write(&path, &whole[..length]).unwrap();
            assert!(
                matches!(ledger.read(), Err(LedgerError::Damaged { .. })),
                "cut at {length}"
            );
        }
        for bit in 0..whole.len() * 8 {
            let mut flipped = whole.clone();
            flipped[bit / 8] ^= 1 << (bit % 8);
            std::fs::write(&path, &flipped).unwrap();
            assert!(
                matches!(ledger.read(), Err(LedgerError::Damaged { .. })),
                "bit {bit}"
            );
        }
        assert!(ledger.set_aside().unwrap().exists());
        assert!(ledger.read().unwrap().is_none());
    }

    #[test]
    fn a_newer_format_is_refused() {
        let dir = tempfile::tempdir().unwrap();
        let ledger = Ledger::at(dir.path().join("ledger.pb"));
        ledger
            .write(&WorkerLedger {
                version: VERSION + 1,
                ..sample()
            })
            .unwrap();
        assert!(matches!(
            ledger.read(),
            Err(LedgerError::Newer { found: 2, .. })
        ));
    }
}
