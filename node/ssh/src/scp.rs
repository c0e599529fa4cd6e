//! The server side of the SCP protocol, which `scp` uses with `-O` and before OpenSSH 9.0.
//!
//! It is built in because most images have no `scp`, and OpenSSH's does not run for a user id
//! without an entry in `/etc/passwd`. The first error ends the transfer.
//!
//! The sender writes one line per message: `C` announces a file, `D` enters a directory, `E` leaves
//! it, and `T` gives the times of the next entry. The receiver acknowledges each with a zero byte.

use std::{
    fs::{self, DirBuilder, File, Permissions},
    io::{self, BufRead, ErrorKind, Read as _, Write},
    os::unix::fs::{
        DirBuilderExt as _, MetadataExt as _, OpenOptionsExt as _, PermissionsExt as _,
    },
    path::{Path, PathBuf},
};

use rustix::fs::{AtFlags, CWD, Timestamps};

use crate::sftp::{timestamps, unbuffered_stdout};

const MAX_LINE_BYTES: u64 = 4096;
const MAX_DEPTH: usize = 64;

/// Runs `scp -t` (receive) or `scp -f` (send).
pub fn serve_stdio(arguments: &[String]) -> io::Result<()> {
    serve(arguments, io::stdin().lock(), unbuffered_stdout()?)
}

/// Whether these are the arguments with which an `scp` client starts its remote side, as opposed to
/// an `scp` command that a user typed.
pub(crate) fn is_server(arguments: &[String]) -> bool {
    let (flags, _) = split_flags(arguments);
    flags.contains(['t', 'f']) && flags.chars().all(|flag| "-dfpqrtv".contains(flag))
}

/// Returns all flags as one string, and the remaining arguments.
fn split_flags(arguments: &[String]) -> (String, &[String]) {
    let is_flag = |word: &&String| word.starts_with('-');
    let count = match arguments.iter().position(|word| word == "--") {
        Some(position) => position + 1,
        None => arguments.iter().take_while(is_flag).count(),
    };
    (arguments[..count].concat(), &arguments[count..])
}

fn serve(arguments: &[String], input: impl BufRead, output: impl Write) -> io::Result<()> {
    let (flags, paths) = split_flags(arguments);
    let paths: Vec<_> = paths
        .iter()
        .map(Path::new)
        .map(|path| Path::new(".").join(path.strip_prefix("~").unwrap_or(path)))
        .collect();
    let mut transfer = Transfer {
        input,
        output,
        recursive: flags.contains('r'),
        preserve: flags.contains('p'),
    };
    if flags.contains('f') {
        transfer.read_ack()?;
        for pattern in &paths {
            for path in expand_wildcards(pattern).map_err(with_path(pattern))? {
                transfer.send(&path, 0)?;
            }
        }
        return Ok(());
    }
    match &paths[..] {
        [target] if flags.contains('d') && !target.is_dir() => {
            Err(with_path(target)(ErrorKind::NotADirectory.into()))
        }
        [target] => transfer.receive(target, 0),
        _ => Err(io::Error::other(
            "expected one target; quote spaces in its name",
        )),
    }
}

struct Transfer<R, W> {
    input: R,
    output: W,
    recursive: bool,
    preserve: bool,
}

impl<R: BufRead, W: Write> Transfer<R, W> {
    fn send(&mut self, path: &Path, depth: usize) -> io::Result<()> {
        check_depth(depth)?;
        let metadata = fs::metadata(path).map_err(with_path(path))?;
        let name = match path.file_name() {
            Some(name) => name.to_owned(),
            None => path
                .canonicalize()?
                .file_name()
                .unwrap_or_default()
                .to_owned(),
        };
        let name = name.to_str().filter(|name| !name.contains('\n'));
        let name = name.ok_or_else(|| with_path(path)(ErrorKind::InvalidFilename.into()))?;
        let mode = metadata.mode() & 0o7777;
        if self.preserve {
            self.request(&format!(
                "T{} 0 {} 0\n",
                metadata.mtime().max(0),
                metadata.atime().max(0)
            ))?;
        }
        if metadata.is_file() {
            let file = File::open(path).map_err(with_path(path))?;
            self.request(&format!("C{mode:04o} {} {name}\n", metadata.len()))?;
            copy_exactly(file, &mut self.output, metadata.len()).map_err(with_path(path))?;
            self.request("\0")
        } else if metadata.is_dir() && self.recursive {
            self.request(&format!("D{mode:04o} 0 {name}\n"))?;
            for entry in fs::read_dir(path).map_err(with_path(path))? {
                self.send(&entry?.path(), depth + 1)?;
            }
            self.request("E\n")
        } else {
            Err(with_path(path)(io::Error::other("not a regular file")))
        }
    }

    /// Receives entries until their directory or the input ends.
    fn receive(&mut self, target: &Path, depth: usize) -> io::Result<()> {
        check_depth(depth)?;
        let mut times = None;
        loop {
            self.output.write_all(&[0])?;
            let mut line = self.read_line()?;
            // The client has skipped a file and reported it to the user.
            while line.starts_with('\x01') {
                line = self.read_line()?;
            }
            if line.is_empty() || line == "E\n" {
                return Ok(());
            }
            let invalid = || io::Error::other(format!("invalid SCP message {line:?}"));
            if let Some(fields) = line.strip_prefix('T') {
                times = Some(parse_times(fields).ok_or_else(invalid)?);
                continue;
            }
            let (mode, size, name) = parse_entry(&line).ok_or_else(invalid)?;
            let path = if target.is_dir() {
                target.join(name)
            } else {
                target.to_owned()
            };
            if line.starts_with('D') {
                if !path.is_dir() {
                    DirBuilder::new()
                        .mode(mode | 0o700)
                        .create(&path)
                        .map_err(with_path(&path))?;
                }
                self.receive(&path, depth + 1)?;
            } else {
                self.receive_file(&path, mode, size)
                    .map_err(with_path(&path))?;
            }
            if self.preserve {
                fs::set_permissions(&path, Permissions::from_mode(mode))
                    .map_err(with_path(&path))?;
            }
            if let Some(times) = times.take() {
                rustix::fs::utimensat(CWD, &path, &times, AtFlags::empty())?;
            }
        }
    }

    fn receive_file(&mut self, path: &Path, mode: u32, size: u64) -> io::Result<()> {
        let mut file = File::options()
            .write(true)
            .create(true)
            .truncate(true)
            .mode(mode)
            .open(path)?;
        self.output.write_all(&[0])?;
        copy_exactly(&mut self.input, &mut file, size)?;
        self.read_ack()
    }

    fn request(&mut self, message: &str) -> io::Result<()> {
        self.output.write_all(message.as_bytes())?;
        self.read_ack()
    }

    fn read_ack(&mut self) -> io::Result<()> {
        let mut code = [0];
        self.input.read_exact(&mut code)?;
        match code {
            [0] => Ok(()),
            _ => Err(io::Error::other("the client reported an error")),
        }
    }

    fn read_line(&mut self) -> io::Result<String> {
        let mut line = String::new();
        (&mut self.input)
            .take(MAX_LINE_BYTES)
            .read_line(&mut line)?;
        Ok(line)
    }
}

/// Returns the mode, size and name from `C0644 SIZE NAME` or `D0755 0 NAME`.
fn parse_entry(line: &str) -> Option<(u32, u64, &str)> {
    let (mode, rest) = line.strip_prefix(['C', 'D'])?.split_once(' ')?;
    let (size, name) = rest.strip_suffix('\n')?.split_once(' ')?;
    let entry = (u32::from_str_radix(mode, 8).ok()?, size.parse().ok()?, name);
    (!name.contains('/') && name != "..").then_some(entry)
}

/// Parses `MODIFIED 0 ACCESSED 0`, in which the times are Unix seconds.
fn parse_times(fields: &str) -> Option<Timestamps> {
    let field = |index| fields.split(' ').nth(index)?.parse().ok();
    Some(timestamps(field(2)?, field(0)?))
}

/// Expands `*` in the last component, which clients expect the remote shell to do.
fn expand_wildcards(path: &Path) -> io::Result<Vec<PathBuf>> {
    let pattern = path.file_name().unwrap_or_default().to_string_lossy();
    let mut paths = Vec::new();
    if let Some(directory) = path.parent()
        && pattern.contains('*')
    {
        for entry in fs::read_dir(directory)? {
            let name = entry?.file_name();
            if matches(&pattern, &name.to_string_lossy()) {
                paths.push(directory.join(name));
            }
        }
    }
    if paths.is_empty() {
        paths.push(path.to_owned());
    }
    Ok(paths)
}

fn matches(pattern: &str, name: &str) -> bool {
    let mut parts = pattern.split('*');
    let prefix = parts.next().unwrap_or_default();
    let suffix = parts.next_back().unwrap_or_default();
    let is_hidden = prefix.is_empty() && name.starts_with('.');
    let middle = name
        .strip_prefix(prefix)
        .and_then(|rest| rest.strip_suffix(suffix));
    let rest = middle
        .and_then(|middle| parts.try_fold(middle, |rest, part| Some(rest.split_once(part)?.1)));
    rest.is_some() && !is_hidden
}

fn copy_exactly(from: impl io::Read, to: &mut impl Write, size: u64) -> io::Result<()> {
    if io::copy(&mut from.take(size), to)? < size {
        return Err(ErrorKind::UnexpectedEof.into());
    }
    Ok(())
}

fn check_depth(depth: usize) -> io::Result<()> {
    if depth > MAX_DEPTH {
        return Err(io::Error::other(format!(
            "more than {MAX_DEPTH} nested directories"
        )));
    }
    Ok(())
}

fn with_path(path: &Path) -> impl Fn(io::Error) -> io::Error {
    move |error| io::Error::new(error.kind(), format!("{path:?}: {error}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn malformed_uploads_fail() {
        let dir = tempfile::tempdir().unwrap();
        let target = dir.path().join("target");
        fs::create_dir(&target).unwrap();
        let arguments = ["-rt".to_owned(), target.display().to_string()];
        for (input, expected) in [
            ("C0644 1 ../a\nx\0", "invalid SCP message"),
            ("D0755 0 ..\n", "invalid SCP message"),
            ("C0644 -1 a\n", "invalid SCP message"),
            ("C0644 9 a\nshort", "end of file"),
            (&"D0755 0 d\n".repeat(100), "nested directories"),
        ] {
            let error = serve(&arguments, input.as_bytes(), io::sink()).unwrap_err();
            assert!(error.to_string().contains(expected), "{input:?}: {error}");
        }
    }

    #[test]
    fn stars_match_as_in_a_shell() {
        for (pattern, name) in [("*", "a"), ("a*b*.log", "a1b.log"), (".*", ".env")] {
            assert!(matches(pattern, name), "{pattern} {name}");
        }
        for (pattern, name) in [("*", ".env"), ("a*a", "a"), ("*b*c*", "cb")] {
            assert!(!matches(pattern, name), "{pattern} {name}");
        }
    }
}
