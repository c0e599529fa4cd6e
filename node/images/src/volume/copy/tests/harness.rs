//! Runs both sides of a copy in threads, and compares trees independently of the copy's own checks.

use std::{
    collections::BTreeMap,
    fs::{self, File},
    io::{self, Read as _, Write},
    net::Shutdown,
    os::unix::{fs::MetadataExt as _, net::UnixStream},
    path::{Path, PathBuf},
    sync::atomic::Ordering::Relaxed,
    thread,
};

use tempfile::TempDir;

use crate::{
    tree,
    volume::copy::{CopyError, Destination, Link, Pass, Progress, Source, Target},
};

pub(crate) struct Fixture {
    pub(crate) from: PathBuf,
    pub(crate) to: PathBuf,
    pub(crate) state: PathBuf,
    /// By default, all files that exist at the start of a pass count as settled.
    pub(crate) settled: Option<i64>,
    pub(crate) source: Source,
    pub(crate) destination: Destination,
    pub(crate) directory: TempDir,
}

pub(crate) struct Outcome {
    pub(crate) source: Result<(), CopyError>,
    pub(crate) destination: Result<Pass, CopyError>,
    /// The bytes from the source, and to the source.
    pub(crate) sent: usize,
    pub(crate) replied: usize,
    pub(crate) changed_files: u64,
}

/// Is called with the number of bytes that a side has sent, before it sends more. Returns how many
/// of the next bytes get through; fewer than offered cut the connection.
pub(crate) type Hook<'a> = &'a mut (dyn FnMut(usize, usize) -> usize + Send);

struct Hooked<'a> {
    stream: &'a UnixStream,
    hook: Hook<'a>,
    sent: usize,
}

impl Write for Hooked<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let length = (self.hook)(self.sent, bytes.len()).min(bytes.len());
        self.stream.write_all(&bytes[..length])?;
        self.sent += length;
        if length < bytes.len() {
            self.stream.shutdown(Shutdown::Both)?;
            return Err(io::ErrorKind::BrokenPipe.into());
        }
        Ok(length)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Returns the result of `side`, the bytes that it has sent, and its progress.
pub(crate) fn run_side<T>(
    stream: UnixStream,
    hook: Hook<'_>,
    side: impl FnOnce(Link<'_>) -> T,
) -> (T, usize, Progress) {
    let (progress, stream, sent) = (Progress::default(), &stream, 0);
    let mut output = Hooked { stream, hook, sent };
    let result = side(Link {
        input: &mut &*stream,
        output: &mut output,
        progress: &progress,
    });
    (result, output.sent, progress)
}

pub(crate) fn cut_after(limit: usize) -> impl FnMut(usize, usize) -> usize + Send {
    move |sent, _| limit - sent
}

impl Fixture {
    pub(crate) fn new() -> Self {
        let directory = tempfile::tempdir().unwrap();
        let [from, to] = ["from", "to/data"].map(|name| directory.path().join(name));
        fs::create_dir(&from).unwrap();
        fs::create_dir_all(&to).unwrap();
        Self {
            from,
            to,
            state: directory.path().to_owned(),
            settled: None,
            source: Source::default(),
            destination: Destination::default(),
            directory,
        }
    }

    pub(crate) fn write(&self, name: &str, content: impl AsRef<[u8]>) {
        let path = self.from.join(name);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, content).unwrap();
    }

    /// Runs a pass that must succeed.
    pub(crate) fn pass(&mut self, pass: Pass) -> Outcome {
        let outcome = self.attempt(pass);
        outcome.destination.as_ref().unwrap();
        outcome.source.as_ref().unwrap();
        outcome
    }

    pub(crate) fn attempt(&mut self, pass: Pass) -> Outcome {
        self.run(pass, &mut cut_after(usize::MAX), &mut cut_after(usize::MAX))
    }

    pub(crate) fn run(&mut self, pass: Pass, sending: Hook<'_>, replying: Hook<'_>) -> Outcome {
        let (state, (near, far)) = (&*self.state, UnixStream::pair().unwrap());
        let (root, settled) = (
            &self.to,
            self.settled.unwrap_or_else(|| next_change_time(state)),
        );
        thread::scope(|scope| {
            let receive = |link: Link<'_>| self.destination.pass(Target { root, state }, link);
            let receiving = scope.spawn(|| run_side(far, replying, receive));
            let send = |link: Link<'_>| self.source.run(&self.from, state, pass, link, settled);
            let (source, sent, progress) = run_side(near, sending, send);
            let (destination, replied, _) = receiving.join().unwrap();
            Outcome {
                source: source.map_err(CopyError::from),
                destination,
                sent,
                replied,
                changed_files: progress.changed_files.load(Relaxed),
            }
        })
    }

    pub(crate) fn assert_equal(&self) {
        assert_eq!(describe(&self.to), describe(&self.from));
    }
}

/// Returns a change time that is later than that of all files, and not later than any future one.
pub(crate) fn next_change_time(directory: &Path) -> i64 {
    let now = || {
        let file = tempfile::tempfile_in(directory).unwrap();
        // Recent kernels use their precise clock for a file whose times have been read.
        file.metadata().and_then(|_| file.set_len(1)).unwrap();
        let file = file.metadata().unwrap();
        file.ctime() * 1_000_000_000 + file.ctime_nsec()
    };
    let first = now();
    std::iter::repeat_with(now).find(|it| *it > first).unwrap()
}

/// Returns incompressible bytes.
pub(crate) fn noise(length: usize) -> Vec<u8> {
    let mut bytes = vec![0; length];
    rand::fill(&mut bytes[..]);
    bytes
}

/// Returns everything that a copy must keep, by path.
pub(crate) fn describe(root: &Path) -> BTreeMap<PathBuf, String> {
    let (mut all, mut buffer) = (BTreeMap::new(), vec![0; tree::XATTR_BUFFER]);
    let mut names: BTreeMap<u64, Vec<PathBuf>> = BTreeMap::new();
    tree::walk(root, |node| {
        let (file, path) = (node.metadata, root.join(node.path));
        let owner = (file.mode(), file.uid(), file.gid());
        let mut text = format!(
            "{owner:?} {:?} {:?}",
            file.modified()?,
            path.read_link().ok()
        );
        if file.is_file() || file.is_dir() {
            let mut xattrs = tree::xattrs(&path, &mut buffer)?;
            xattrs.sort();
            text += &format!(" {xattrs:?}");
        }
        if file.is_file() {
            let mut content = Vec::new();
            File::open(path)?.read_to_end(&mut content)?;
            let hash = twox_hash::XxHash3_128::oneshot(&content);
            text += &format!(" {} bytes {hash:x}", content.len());
            names.entry(file.ino()).or_default().push(node.path.into());
        }
        all.insert(node.path.to_owned(), text);
        Ok(())
    })
    .unwrap();
    for mut names in names.into_values() {
        names.sort();
        for name in &names {
            *all.get_mut(name).unwrap() += &format!(" {names:?}");
        }
    }
    all
}
