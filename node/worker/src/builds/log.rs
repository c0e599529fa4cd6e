//! The log of a build: one bounded file with the output of all steps. While a step runs, the agent
//! copies its output from the log files of the supervisor.
//!
//! The file need not survive a crash, because a restarted agent copies the output again. Output
//! beyond the size limit is dropped. The report of a failed build carries its last lines
//! separately.

use std::{
    fs::{self, File},
    io::{self, Read as _, Write as _},
    os::unix::fs::MetadataExt as _,
    path::{Path, PathBuf},
    sync::mpsc::{self, RecvTimeoutError},
    time::Duration,
};

use fleet_supervisor::disk::if_exists;
use tokio::task::JoinHandle;

/// The maximum size of a build's log: twice what the supervisor keeps for one build command.
const MAX_BYTES: u64 = 16 << 20;

const POLL_INTERVAL: Duration = Duration::from_millis(200);

pub(super) struct BuildLog {
    file: File,
    size: u64,
}

impl BuildLog {
    pub(super) fn create(path: &Path) -> io::Result<Self> {
        let file = File::create(path)?;
        Ok(Self { file, size: 0 })
    }

    /// Appends a line in the format of the supervisor's logs.
    pub(super) fn heading(&mut self, text: &str) -> io::Result<()> {
        let text = text.replace('\n', " ");
        self.append(format!("{:.3} out {text}\n", jiff::Timestamp::now()).as_bytes())
    }

    /// Appends whole lines, up to the size limit.
    fn append(&mut self, lines: &[u8]) -> io::Result<()> {
        let capacity = usize::try_from(MAX_BYTES - self.size).unwrap_or(usize::MAX);
        let fits = match lines.get(..capacity) {
            None => lines,
            Some(fits) => {
                let end = fits.iter().rposition(|byte| *byte == b'\n');
                &fits[..end.map_or(0, |end| end + 1)]
            }
        };
        self.file.write_all(fits)?;
        self.size += fits.len() as u64;
        Ok(())
    }
}

/// Follows the log of one process across rotations, which rename the file `current` to `previous`.
pub(super) struct Follower {
    directory: PathBuf,
    /// The file that is being read.
    file: Option<File>,
    /// An incomplete last line.
    partial: Vec<u8>,
}

/// A running [`Follower`].
pub(super) struct FollowerTask {
    /// Dropping it stops the follower.
    _stop: mpsc::Sender<()>,
    task: JoinHandle<io::Result<BuildLog>>,
}

impl FollowerTask {
    /// Copies the remaining output and stops. The process must have exited.
    pub(super) async fn end(self) -> io::Result<BuildLog> {
        drop(self._stop);
        self.task.await.map_err(io::Error::other)?
    }
}

impl Follower {
    pub(super) fn new(directory: PathBuf) -> Self {
        Self {
            directory,
            file: None,
            partial: Vec::new(),
        }
    }

    /// Starts copying in a blocking task.
    pub(super) fn follow(mut self, mut build_log: BuildLog) -> FollowerTask {
        let (stop, wait) = mpsc::channel();
        let task = tokio::task::spawn_blocking(move || {
            loop {
                let is_last_poll =
                    wait.recv_timeout(POLL_INTERVAL) != Err(RecvTimeoutError::Timeout);
                self.poll(&mut build_log)?;
                if is_last_poll {
                    return Ok(build_log);
                }
            }
        });
        FollowerTask { _stop: stop, task }
    }

    /// Copies new output.
    fn poll(&mut self, build_log: &mut BuildLog) -> io::Result<()> {
        if self.file.is_none() {
            // Open `current` first, so that a rotation in between cannot hide the first file.
            let current = open(&self.directory.join("current"))?;
            self.file = open(&self.directory.join("previous"))?.or(current);
        }
        while let Some(file) = &mut self.file {
            // Open these before reading `file`. If `current` differs, `file` was already rotated and
            // cannot grow, so this read gets all of its remaining output.
            let current = open(&self.directory.join("current"))?;
            let previous = open(&self.directory.join("previous"))?;
            let mut data = std::mem::take(&mut self.partial);
            file.read_to_end(&mut data)?;
            let end = data.iter().rposition(|byte| *byte == b'\n');
            self.partial = data.split_off(end.map_or(0, |end| end + 1));
            build_log.append(&data)?;
            let Some(current) = current else { break };
            if inode(&current)? == inode(file)? {
                break;
            }
            // After two rotations, `previous` lies between `file` and `current`.
            self.file = match previous {
                Some(previous) if inode(&previous)? != inode(file)? => Some(previous),
                _ => Some(current),
            };
        }
        Ok(())
    }
}

fn open(path: &Path) -> io::Result<Option<File>> {
    if_exists(File::open(path))
}

fn inode(file: &File) -> io::Result<u64> {
    Ok(file.metadata()?.ino())
}

/// Reads at most `limit` bytes from `offset`.
pub(super) fn read_chunk(path: &Path, offset: u64, limit: u64) -> io::Result<Vec<u8>> {
    use io::Seek as _;
    let Some(mut file) = open(path)? else {
        return Ok(Vec::new());
    };
    file.seek(io::SeekFrom::Start(offset))?;
    let mut data = Vec::new();
    file.take(limit).read_to_end(&mut data)?;
    Ok(data)
}

/// Returns the offset after the first newline within the last `limit` bytes, or the start of those
/// bytes if they have no newline. Returns 0 if the whole file fits into `limit`.
pub(super) fn tail(path: &Path, limit: u64) -> io::Result<u64> {
    let size = if_exists(fs::metadata(path))?.map_or(0, |file| file.len());
    let Some(begin) = size.checked_sub(limit).filter(|begin| *begin > 0) else {
        return Ok(0);
    };
    let data = read_chunk(path, begin, limit)?;
    let line = data.iter().position(|byte| *byte == b'\n');
    Ok(begin + line.map_or(0, |line| line as u64 + 1))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    fn write(path: &Path, text: &str) {
        let mut file = File::options()
            .create(true)
            .append(true)
            .open(path)
            .unwrap();
        file.write_all(text.as_bytes()).unwrap();
    }

    #[test]
    fn a_log_is_followed_from_file_to_file() {
        let dir = tempfile::tempdir().unwrap();
        let (current, previous) = (dir.path().join("current"), dir.path().join("previous"));
        let log = dir.path().join("log");
        let mut build_log = BuildLog::create(&log).unwrap();
        let mut follower = Follower::new(dir.path().to_owned());
        let mut poll = |expected: &str| {
            follower.poll(&mut build_log).unwrap();
            assert_eq!(fs::read_to_string(&log).unwrap(), expected);
        };
        poll("");
        write(&current, "one\ntw");
        poll("one\n");
        write(&current, "o\n");
        fs::rename(&current, &previous).unwrap();
        write(&current, "three\n");
        poll("one\ntwo\nthree\n");
        write(&current, "four\n");
        poll("one\ntwo\nthree\nfour\n");
        for line in ["five\n", "six\n"] {
            fs::rename(&current, &previous).unwrap();
            write(&current, line);
        }
        poll("one\ntwo\nthree\nfour\nfive\nsix\n");
    }

    #[test]
    fn a_restarted_agent_copies_the_log_again() {
        let dir = tempfile::tempdir().unwrap();
        write(&dir.path().join("previous"), "one\n");
        write(&dir.path().join("current"), "two\n");
        let log = dir.path().join("log");
        write(&log, "left from before\n");
        let mut build_log = BuildLog::create(&log).unwrap();
        Follower::new(dir.path().to_owned())
            .poll(&mut build_log)
            .unwrap();
        assert_eq!(fs::read_to_string(&log).unwrap(), "one\ntwo\n");
    }

    #[test]
    fn the_log_is_bounded_and_ends_with_a_whole_line() {
        let dir = tempfile::tempdir().unwrap();
        let log = dir.path().join("log");
        let mut build_log = BuildLog::create(&log).unwrap();
        let lines = ("x".repeat(999) + "\n").repeat(10_000);
        build_log.append(lines.as_bytes()).unwrap();
        build_log.append(lines.as_bytes()).unwrap();
        build_log.append(b"more\n").unwrap();
        let size = fs::metadata(&log).unwrap().len();
        assert_eq!(size, MAX_BYTES / 1_000 * 1_000 + 5);
        let begin = tail(&log, 1_500).unwrap();
        assert_eq!(read_chunk(&log, begin, 4).unwrap(), b"xxxx");
        assert_eq!(
            (begin, tail(&log, MAX_BYTES * 2).unwrap()),
            (size - 1_005, 0)
        );
    }
}
