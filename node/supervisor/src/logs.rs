//! Splits the output of a process into lines.
//!
//! Frontends and jobs have [`labels`], and their lines go to the log store (`fleet_logs`) through
//! the [`writer`] process. Lines of the control process, the ingress and build steps go to text
//! [`files`]. Both keep the bytes unchanged, so lines must be escaped for display.

mod files;
mod labels;
mod sender;
mod tail;
mod writer;

use std::{collections::VecDeque, io, path::Path};

use fleet_logs::{Queue, Record, Splitter, micros};

use self::files::Files;
pub(super) use self::sender::Sender;
use self::tail::tail;
pub use self::{
    labels::{read_labels, write_labels},
    writer::{LOG_WRITER, run_log_writer},
};
use super::clock::Now;
pub(super) use super::poll::Stream;

/// Size at which a log file is rotated.
pub(super) const FILE_LIMIT: u64 = 4 << 20;

/// The number of last lines that are reported when a process exits.
pub(super) const LAST_LINES: usize = 20;

/// The maximum length of each of those lines, which keeps the report below 8 KiB.
const LAST_LINE_LIMIT: usize = 400;

/// The log of one process.
pub(super) struct Log {
    target: Target,
    splitters: [Splitter; 2],
    last: VecDeque<Vec<u8>>,
}

/// Where the lines go. `source` is the labels of the process, which each record carries.
enum Target {
    Store { source: String },
    Files(Files),
}

impl Log {
    /// Opens the log in `dir` for appending, and loads the last lines from its text files. `limit`
    /// is the size in bytes at which a text file is rotated.
    pub(super) fn open(dir: &Path, limit: u64) -> io::Result<Self> {
        let target = match read_labels(dir) {
            Some(source) => Target::Store { source },
            None => Target::Files(Files::open(dir, limit)?),
        };
        let last = tail(dir, LAST_LINES)?;
        Ok(Self {
            target,
            splitters: Default::default(),
            last: last.iter().map(|line| shortened(text_of(line))).collect(),
        })
    }

    pub(super) fn uses_log_store(&self) -> bool {
        matches!(self.target, Target::Store { .. })
    }

    /// Appends output of the process. Lines for the log store are put into `queue`.
    pub(super) fn append(&mut self, stream: Stream, bytes: &[u8], now: Now, queue: &mut Queue) {
        if let Target::Files(files) = &self.target
            && let Some(source) = read_labels(&files.dir)
        {
            self.target = Target::Store { source };
        }
        self.splitters[stream as usize].push(bytes, |chunks| {
            keep_last_lines(&mut self.last, chunks);
            for text in chunks {
                match &mut self.target {
                    Target::Files(files) => files.push(stream, text, now.wall),
                    Target::Store { source } => {
                        let record = Record {
                            time_us: micros(now.wall),
                            stream: match stream {
                                Stream::Out => fleet_logs::Stream::Out,
                                Stream::Err => fleet_logs::Stream::Err,
                            },
                            source,
                            text,
                        };
                        queue.push(&record, now.mono);
                    }
                }
            }
        });
    }

    /// Completes partial lines after the process has exited.
    pub(super) fn end(&mut self, now: Now, queue: &mut Queue) {
        for stream in [Stream::Out, Stream::Err] {
            if self.splitters[stream as usize].has_partial_line() {
                self.append(stream, b"\n", now, queue);
            }
        }
    }

    /// The last lines, oldest first.
    pub(super) fn last_lines(&self) -> Vec<String> {
        self.last
            .iter()
            .map(|line| String::from_utf8_lossy(line).into_owned())
            .collect()
    }
}

/// Appends the newest lines to `last`. Each element of `chunks` is one or more complete lines.
fn keep_last_lines(last: &mut VecDeque<Vec<u8>>, chunks: &[&[u8]]) {
    let newest: Vec<_> = chunks
        .iter()
        .rev()
        .flat_map(|text| text.rsplit(|byte| *byte == b'\n'))
        .take(LAST_LINES)
        .collect();
    last.extend(newest.into_iter().rev().map(shortened));
    last.drain(..last.len().saturating_sub(LAST_LINES));
}

fn shortened(text: &[u8]) -> Vec<u8> {
    text[..text.len().min(LAST_LINE_LIMIT)].to_vec()
}

/// Strips the time and the stream from a stored line.
fn text_of(line: &[u8]) -> &[u8] {
    line.splitn(3, |byte| *byte == b' ').nth(2).unwrap_or(line)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use std::{fs, time::UNIX_EPOCH};

    use fleet_logs::MAX_LINE;

    use super::*;

    fn epoch() -> Now {
        Now {
            wall: UNIX_EPOCH,
            ..Now::read()
        }
    }

    fn texts(dir: &Path, n: usize) -> Vec<String> {
        tail(dir, n)
            .unwrap()
            .iter()
            .map(|line| String::from_utf8_lossy(line).into_owned())
            .collect()
    }

    #[test]
    fn lines_are_joined_across_reads_and_prefixed_with_time_and_stream() {
        let dir = tempfile::tempdir().unwrap();
        let mut log = Log::open(dir.path(), FILE_LIMIT).unwrap();
        log.append(Stream::Out, b"one\ntw", epoch(), &mut Queue::default());
        log.append(Stream::Err, b"bad\n", epoch(), &mut Queue::default());
        log.append(Stream::Out, b"o\n\nend", epoch(), &mut Queue::default());
        log.end(epoch(), &mut Queue::default());
        let want = ["out one", "err bad", "out two", "out ", "out end"];
        let want: Vec<String> = want
            .iter()
            .map(|w| format!("1970-01-01T00:00:00.000Z {w}"))
            .collect();
        assert_eq!(texts(dir.path(), 10), want);
        assert_eq!(log.last_lines(), ["one", "bad", "two", "", "end"]);
    }

    #[test]
    fn long_lines_are_split() {
        let dir = tempfile::tempdir().unwrap();
        let mut log = Log::open(dir.path(), FILE_LIMIT).unwrap();
        for _ in 0..5 {
            log.append(
                Stream::Out,
                &vec![b'x'; 10 << 10],
                epoch(),
                &mut Queue::default(),
            );
        }
        assert_eq!(log.last_lines().len(), 3);
        log.end(epoch(), &mut Queue::default());
        let lines = tail(dir.path(), 10).unwrap();
        let lengths: Vec<usize> = lines.iter().map(|line| text_of(line).len()).collect();
        assert_eq!(
            lengths,
            [MAX_LINE, MAX_LINE, MAX_LINE, (50 << 10) - 3 * MAX_LINE]
        );
        assert!(
            log.last_lines()
                .iter()
                .all(|line| line.len() == LAST_LINE_LIMIT)
        );
    }

    #[test]
    fn two_files_of_bounded_size_hold_the_newest_lines() {
        let dir = tempfile::tempdir().unwrap();
        let mut log = Log::open(dir.path(), 1000).unwrap();
        for i in 0..200 {
            log.append(
                Stream::Out,
                format!("line {i}\n").as_bytes(),
                epoch(),
                &mut Queue::default(),
            );
        }
        for name in ["current", "previous"] {
            assert!(
                fs::metadata(dir.path().join(name)).unwrap().len() <= 1000,
                "{name}"
            );
        }
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 2);
        let tail = texts(dir.path(), 30);
        assert_eq!(tail.len(), 30);
        assert!(tail[0].ends_with("line 170") && tail[29].ends_with("line 199"));
    }

    #[test]
    fn a_new_supervisor_continues_with_the_lines_of_the_old_one() {
        let dir = tempfile::tempdir().unwrap();
        Log::open(dir.path(), FILE_LIMIT).unwrap().append(
            Stream::Out,
            b"a b c\n",
            epoch(),
            &mut Queue::default(),
        );
        let mut log = Log::open(dir.path(), FILE_LIMIT).unwrap();
        log.append(Stream::Out, b"d\n", epoch(), &mut Queue::default());
        assert_eq!(log.last_lines(), ["a b c", "d"]);
    }

    #[test]
    fn lost_lines_are_counted_and_reported() {
        let dir = tempfile::tempdir().unwrap();
        let mut log = Log::open(dir.path(), FILE_LIMIT).unwrap();
        // A directory at the file's path makes opening fail, as a broken disk would.
        fs::remove_file(dir.path().join("current")).unwrap();
        fs::create_dir(dir.path().join("current")).unwrap();
        if let Target::Files(files) = &mut log.target {
            files.file = None;
        }
        log.append(Stream::Out, b"1\n2\n", epoch(), &mut Queue::default());
        fs::remove_dir(dir.path().join("current")).unwrap();
        log.append(Stream::Out, b"3\n", epoch(), &mut Queue::default());
        let lines = texts(dir.path(), 10);
        assert!(
            lines[0].ends_with("err fleet: 2 lines were lost"),
            "{lines:?}"
        );
        assert!(lines[1].ends_with("out 3"));
        assert_eq!(log.last_lines(), ["1", "2", "3"]);
    }
}
