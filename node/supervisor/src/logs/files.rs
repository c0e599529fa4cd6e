//! The text log of a process, such as the ingress or an image build, whose output does not go to
//! the node's searchable store of app logs. When the file `current` is full, it replaces
//! `previous`.
//!
//! Every line begins with its time and stream. Lines that cannot be written are dropped, and their
//! number is logged when writing works again.

use std::{
    fs::{self, File},
    io::{self, Write as _},
    os::unix::fs::OpenOptionsExt as _,
    path::{Path, PathBuf},
    time::SystemTime,
};

use super::Stream;
use crate::{clock, disk::create_private_dir};

pub(super) struct Files {
    pub(super) dir: PathBuf,
    /// The size in bytes at which `current` is full.
    limit: u64,
    /// The open file `current` and its size.
    pub(super) file: Option<(File, u64)>,
    lost_lines: u64,
}

impl Files {
    pub(super) fn open(dir: &Path, limit: u64) -> io::Result<Self> {
        create_private_dir(dir)?;
        let mut files = Self {
            dir: dir.to_owned(),
            limit,
            file: None,
            lost_lines: 0,
        };
        files.reopen()?;
        Ok(files)
    }

    /// Writes one or more newline-separated lines.
    pub(super) fn push(&mut self, stream: Stream, text: &[u8], now: SystemTime) {
        let stream = match stream {
            Stream::Out => "out",
            Stream::Err => "err",
        };
        let prefix = format!("{} {stream} ", clock::rfc3339(now));
        let mut lines = Vec::new();
        for line in text.split(|byte| *byte == b'\n') {
            lines.extend_from_slice(prefix.as_bytes());
            lines.extend_from_slice(line);
            lines.push(b'\n');
        }
        self.write(&lines);
    }

    fn write(&mut self, lines: &[u8]) {
        if self.lost_lines > 0 {
            let note = format!(
                "{} err fleet: {} lines were lost\n",
                clock::rfc3339(SystemTime::now()),
                self.lost_lines
            );
            if self.append(note.as_bytes()).is_ok() {
                self.lost_lines = 0;
            }
        }
        if self.append(lines).is_err() {
            self.lost_lines += lines.iter().filter(|byte| **byte == b'\n').count() as u64;
            // The next write tries again with a fresh descriptor.
            self.file = None;
        }
    }

    fn append(&mut self, lines: &[u8]) -> io::Result<()> {
        if self
            .file
            .as_ref()
            .is_some_and(|(_, size)| *size > 0 && size + lines.len() as u64 > self.limit)
        {
            self.file = None;
            fs::rename(self.dir.join("current"), self.dir.join("previous"))?;
        }
        if self.file.is_none() {
            self.reopen()?;
        }
        let Some((file, size)) = &mut self.file else {
            return Ok(());
        };
        file.write_all(lines)?;
        *size += lines.len() as u64;
        Ok(())
    }

    fn reopen(&mut self) -> io::Result<()> {
        let path = self.dir.join("current");
        let file = File::options()
            .create(true)
            .append(true)
            .mode(0o600)
            .open(path)?;
        let size = file.metadata()?.len();
        self.file = Some((file, size));
        Ok(())
    }
}
