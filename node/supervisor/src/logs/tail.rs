//! Reads the last lines of a text log: the output of a process, in the file `current` and its
//! rotated predecessor `previous`.

use std::{
    fs::File,
    io::{self, Read as _, Seek as _, SeekFrom},
    path::Path,
};

use crate::disk::if_exists;

/// The maximum number of bytes read from the end of each file. It bounds the time for which the
/// event loop blocks.
const READ_LIMIT: u64 = 1 << 20;

/// Up to `n` last lines of the log in `dir`, oldest first, each with its stored prefix: the time
/// and the stream (stdout or stderr). [`READ_LIMIT`] can skip lines or cut one.
pub(super) fn tail(dir: &Path, n: usize) -> io::Result<Vec<Vec<u8>>> {
    let mut lines = last_lines(&dir.join("current"), n)?;
    if lines.len() < n {
        let mut older = last_lines(&dir.join("previous"), n - lines.len())?;
        older.append(&mut lines);
        lines = older;
    }
    Ok(lines)
}

fn last_lines(path: &Path, n: usize) -> io::Result<Vec<Vec<u8>>> {
    let Some(mut file) = if_exists(File::open(path))? else {
        return Ok(Vec::new());
    };
    let begin = file.metadata()?.len().saturating_sub(READ_LIMIT);
    file.seek(SeekFrom::Start(begin))?;
    let mut bytes = Vec::new();
    file.take(READ_LIMIT).read_to_end(&mut bytes)?;
    let text = bytes.strip_suffix(b"\n").unwrap_or(&bytes);
    if text.is_empty() {
        return Ok(Vec::new());
    }
    let mut lines: Vec<Vec<u8>> = text
        .rsplit(|byte| *byte == b'\n')
        .take(n)
        .map(<[u8]>::to_vec)
        .collect();
    lines.reverse();
    Ok(lines)
}
