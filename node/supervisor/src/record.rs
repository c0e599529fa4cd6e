//! The files in `run/` from which a restarted supervisor takes over the running processes.
//!
//! Files are replaced by rename but not synced. A power failure ends all processes, so a torn
//! record loses nothing.

use std::{
    fs::{self, File},
    io::{self, Write as _},
    os::unix::fs::OpenOptionsExt as _,
    path::{Path, PathBuf},
};

use fleet_model::Time;
use fleet_wire::{Wire, with};

use super::{
    disk::{create_private_dir, ignore_absent},
    spec::{ProcessId, ProcessSpec},
    status::{Phase, ProcessExit},
};

/// The format version. A supervisor does not take over a process whose record has a higher version.
pub(super) const VERSION: u32 = 1;

/// The file `run/processes/<id>`.
#[derive(Clone, Debug, PartialEq, Eq, Wire)]
pub struct Record {
    #[wire(1)]
    pub version: u32,
    /// The spec includes the environment variables only if the process is restarted automatically.
    #[wire(2)]
    pub spec: ProcessSpec,
    /// The SHA-256 of the complete encoded spec.
    #[wire(3)]
    pub spec_hash: Vec<u8>,
    #[wire(4)]
    pub boot_id: String,
    /// 0 if there is no process.
    #[wire(5)]
    pub pid: u32,
    /// The start time of the process, field 22 of `/proc/<pid>/stat`. It detects a reused pid.
    #[wire(6)]
    pub start_ticks: u64,
    /// One `HIERARCHY=DIRECTORY` entry for each cgroup of the process.
    #[wire(7)]
    pub cgroups: Vec<String>,
    #[wire(8)]
    pub phase: Phase,
    #[wire(9)]
    pub ready: bool,
    /// The number of starts under this id.
    #[wire(10)]
    pub starts: u32,
    #[wire(11, with = with::zero_is_none)]
    pub started_at: Option<Time>,
    #[wire(12)]
    pub exit: Option<ProcessExit>,
    /// The process to stop when this one is ready.
    #[wire(13)]
    pub replaces: Option<ProcessId>,
    /// A stop was requested, so the process must not be restarted.
    #[wire(14)]
    pub stopping: bool,
    /// The process is stopping because it was replaced.
    #[wire(15)]
    pub retired: bool,
}

/// The file `run/listeners`.
#[derive(Debug, Default, PartialEq, Wire)]
pub(crate) struct ListenerList {
    #[wire(1)]
    pub(crate) version: u32,
    #[wire(2)]
    pub(crate) listeners: Vec<ListenerRecord>,
}

#[derive(Clone, Debug, PartialEq, Wire)]
pub(crate) struct ListenerRecord {
    #[wire(1)]
    pub(crate) name: String,
    /// The address that was asked for, in which the port may be 0.
    #[wire(2)]
    pub(crate) requested: String,
    /// The address that the socket has.
    #[wire(3)]
    pub(crate) bound: String,
}

/// The file `run/tenure`, which stores the time until which singletons may run. It is invalid after
/// a reboot.
#[derive(Debug, PartialEq, Wire)]
pub(crate) struct LeaseRecord {
    #[wire(1)]
    pub(crate) boot_id: String,
    /// In milliseconds since boot.
    #[wire(2)]
    pub(crate) until_boot_ms: u64,
    #[wire(3)]
    pub(crate) fenced: Vec<String>,
}

pub(super) struct Records {
    dir: PathBuf,
}

impl Records {
    pub(super) fn open(dir: PathBuf) -> io::Result<Self> {
        create_private_dir(&dir)?;
        Ok(Self { dir })
    }

    pub(super) fn write(&self, id: &ProcessId, record: &Record) -> io::Result<()> {
        replace(&self.dir.join(id.as_str()), &record.encode())
    }

    pub(super) fn remove(&self, id: &ProcessId) -> io::Result<()> {
        ignore_absent(fs::remove_file(self.dir.join(id.as_str())))
    }

    /// Reads all records, and lists the files that cannot be decoded or have a higher version.
    /// Deletes leftover temporary files.
    pub(super) fn read_all(&self) -> io::Result<StoredRecords> {
        let mut found = StoredRecords::default();
        for entry in fs::read_dir(&self.dir)? {
            let name = entry?.file_name();
            let path = self.dir.join(&name);
            let Some(id) = name.to_str().and_then(|name| ProcessId::parse(name).ok()) else {
                // A temporary file of `replace` that was never renamed.
                fs::remove_file(&path)?;
                continue;
            };
            match Record::decode(&fs::read(&path)?) {
                Ok(record) if record.version <= VERSION => found.records.push((id, record)),
                _ => found.unreadable.push(path),
            }
        }
        found.records.sort_by(|a, b| a.0.cmp(&b.0));
        Ok(found)
    }
}

#[derive(Default)]
pub(super) struct StoredRecords {
    pub(super) records: Vec<(ProcessId, Record)>,
    pub(super) unreadable: Vec<PathBuf>,
}

/// Replaces a file atomically.
pub(super) fn replace(path: &Path, bytes: &[u8]) -> io::Result<()> {
    // The temporary name cannot clash with a record, because a process id never ends in '~'.
    let mut temporary = path.as_os_str().to_owned();
    temporary.push("~");
    let temporary = PathBuf::from(temporary);
    let mut file = File::options()
        .write(true)
        .create(true)
        .truncate(true)
        .mode(0o600)
        .open(&temporary)?;
    file.write_all(bytes)?;
    fs::rename(&temporary, path)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn records_are_read_back_and_invalid_files_are_listed() {
        let dir = tempfile::tempdir().unwrap();
        let records = Records::open(dir.path().join("processes")).unwrap();
        let id = ProcessId::parse("f-1").unwrap();
        let spec = ProcessSpec::new(id.clone(), vec!["true".into()]);
        let record = Record {
            version: VERSION,
            spec,
            spec_hash: Vec::new(),
            boot_id: String::new(),
            pid: 7,
            start_ticks: 0,
            cgroups: Vec::new(),
            phase: Phase::Running,
            ready: true,
            starts: 1,
            started_at: None,
            exit: None,
            replaces: None,
            stopping: false,
            retired: false,
        };
        records.write(&id, &record).unwrap();
        fs::write(dir.path().join("processes/f-2"), b"\xff\xff").unwrap();
        let newer = Record {
            version: VERSION + 1,
            ..record.clone()
        };
        records
            .write(&ProcessId::parse("f-3").unwrap(), &newer)
            .unwrap();
        fs::write(dir.path().join("processes/f-4~"), b"half").unwrap();

        let found = records.read_all().unwrap();
        assert_eq!(found.records, [(id.clone(), record)]);
        assert_eq!(found.unreadable.len(), 2);
        assert!(!dir.path().join("processes/f-4~").exists());
        records.remove(&id).unwrap();
        records.remove(&id).unwrap();
        assert!(records.read_all().unwrap().records.is_empty());
    }
}
