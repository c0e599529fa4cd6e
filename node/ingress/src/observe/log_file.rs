//! The access log file, rotated by size.
//!
//! While an ingress is being replaced, two processes write to the same file. Each appends whole
//! batches, so lines do not interleave, and each reopens the file when the other has rotated it.

use std::fs::{self, DirBuilder, File, OpenOptions};
use std::io::{self, Write as _};
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};

const MAX_FILE_BYTES: u64 = 64 << 20;
/// The number of old files to keep. `.1` is the newest.
const ROTATED_FILES: u32 = 4;

#[derive(Debug)]
pub(super) struct LogFile {
    path: PathBuf,
    max_bytes: u64,
    open: Option<OpenFile>,
    /// The last write stopped in the middle of a line.
    partial_line: bool,
    /// The last write failed.
    failing: bool,
}

#[derive(Debug)]
struct OpenFile {
    file: File,
    /// Only regular files are rotated, not pipes or devices.
    regular: bool,
}

impl LogFile {
    pub(super) fn new(path: PathBuf) -> Self {
        Self {
            path,
            max_bytes: MAX_FILE_BYTES,
            open: None,
            partial_line: false,
            failing: false,
        }
    }

    /// Appends complete lines. Returns false if they are lost. Only the first of consecutive
    /// failures is logged.
    pub(super) fn write(&mut self, lines: &str) -> bool {
        match self.try_write(lines) {
            Ok(()) => {
                if std::mem::take(&mut self.failing) {
                    tracing::info!(path = %self.path.display(), "the access log is writable again");
                }
                true
            }
            Err(error) => {
                self.open = None;
                if !std::mem::replace(&mut self.failing, true) {
                    tracing::warn!(
                        path = %self.path.display(), %error,
                        "cannot write the access log; dropping lines"
                    );
                }
                false
            }
        }
    }

    fn try_write(&mut self, lines: &str) -> io::Result<()> {
        if let Some(open) = &self.open
            && open.regular
        {
            let metadata = open.file.metadata()?;
            let is_current =
                || fs::metadata(&self.path).is_ok_and(|at_path| at_path.ino() == metadata.ino());
            let current = is_current();
            if current && metadata.len() >= self.max_bytes {
                // The other ingress process may be rotating at the same time. Closing the file
                // releases the lock.
                open.file.lock()?;
                if is_current() {
                    rotate(&self.path)?;
                }
            }
            if !current || metadata.len() >= self.max_bytes {
                self.open = None;
            }
        }
        let open = match &mut self.open {
            Some(open) => open,
            closed => closed.insert(open(&self.path)?),
        };
        if self.partial_line {
            open.file.write_all(b"\n")?;
            self.partial_line = false;
        }
        let mut rest = lines.as_bytes();
        while !rest.is_empty() {
            match open.file.write(rest) {
                Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
                Ok(written) => {
                    self.partial_line = written < rest.len();
                    rest = &rest[written..];
                }
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }
}

/// Opens the file for appending. Opening a pipe blocks until it has a reader. Only the owner can
/// read a new file, because it contains client addresses.
fn open(path: &Path) -> io::Result<OpenFile> {
    if let Some(parent) = path.parent() {
        DirBuilder::new()
            .recursive(true)
            .mode(0o700)
            .create(parent)?;
    }
    let mut options = OpenOptions::new();
    let file = options.append(true).create(true).mode(0o600).open(path)?;
    let regular = file.metadata()?.is_file();
    Ok(OpenFile { file, regular })
}

/// Renames each file to the next higher number, which overwrites the oldest.
fn rotate(path: &Path) -> io::Result<()> {
    for number in (1..ROTATED_FILES).rev() {
        match fs::rename(numbered(path, number), numbered(path, number + 1)) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            _ => {}
        }
    }
    fs::rename(path, numbered(path, 1))
}

fn numbered(path: &Path, number: u32) -> PathBuf {
    let mut name = path.as_os_str().to_owned();
    name.push(format!(".{number}"));
    name.into()
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt as _;

    use super::*;

    #[test]
    fn the_file_is_rotated_by_size_and_the_oldest_is_removed() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("logs/access.log");
        let small_log = || LogFile {
            max_bytes: 10,
            ..LogFile::new(path.clone())
        };
        let (mut log, mut other) = (small_log(), small_log());
        let read = |path: &Path| fs::read_to_string(path).unwrap_or_default();
        for batch in 0..12 {
            // Two lines fill a file, and two processes write in turn.
            assert!(log.write(&format!("{batch} one\n")));
            assert!(other.write(&format!("{batch} two\n")));
        }
        assert_eq!(read(&path), "11 one\n11 two\n");
        assert_eq!(read(&numbered(&path, 1)), "10 one\n10 two\n");
        assert_eq!(read(&numbered(&path, ROTATED_FILES)), "7 one\n7 two\n");
        assert!(!numbered(&path, ROTATED_FILES + 1).exists());
        let mode = fs::metadata(&path).unwrap().permissions().mode();
        assert_eq!(mode & 0o777, 0o600);
    }

    #[test]
    fn a_removed_file_is_recreated() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("access.log");
        let mut log = LogFile::new(path.clone());
        assert!(log.write("one\n"));
        fs::rename(&path, dir.path().join("elsewhere")).unwrap();
        assert!(log.write("two\n"));
        assert_eq!(fs::read_to_string(&path).unwrap(), "two\n");
        // While a directory has the file's name, lines are lost. Logging resumes when it is
        // removed.
        fs::remove_file(&path).unwrap();
        fs::create_dir(&path).unwrap();
        assert!(!log.write("three\n"));
        fs::remove_dir(&path).unwrap();
        assert!(log.write("four\n"));
        assert_eq!(fs::read_to_string(&path).unwrap(), "four\n");
    }
}
