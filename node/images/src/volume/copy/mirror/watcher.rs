//! Collects the paths of a tree that change, with inotify.

use std::{
    collections::{BTreeMap, HashMap},
    io,
    mem::MaybeUninit,
    os::{fd::OwnedFd, unix::ffi::OsStrExt as _},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use rustix::{
    fs::inotify::{self, CreateFlags, ReadFlags, WatchFlags},
    io::Errno,
};

use crate::tree::Node;

/// With more changed paths, a part lists the whole tree.
pub(super) const MAX_PATHS: usize = if cfg!(test) { 40 } else { 20_000 };

/// The kernel queues 16,384 events by default, which a busy database causes in a second or two.
const READ_INTERVAL: Duration = Duration::from_millis(200);

pub(super) type Paths = BTreeMap<Vec<u8>, Touch>;

/// What has happened to a path.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Touch {
    /// It was open for writing. Databases open their files like that also to read them.
    #[default]
    Opened,
    /// Only its mode, owner, times or extended attributes were set.
    Attributes,
    Changed,
    /// Anything below it may have changed too.
    Replaced,
}

pub(super) struct Watcher(Arc<Mutex<Events>>);

struct Events {
    inotify: OwnedFd,
    /// The path at which each watched directory was last seen. If it has been moved since, the
    /// event of its new parent covers everything in it.
    directories: HashMap<i32, Vec<u8>>,
    paths: Paths,
    has_missed_some: bool,
}

impl Watcher {
    pub(super) fn new() -> io::Result<Self> {
        let events = Arc::new(Mutex::new(Events {
            inotify: inotify::init(CreateFlags::CLOEXEC | CreateFlags::NONBLOCK)?,
            directories: HashMap::new(),
            paths: Paths::new(),
            has_missed_some: true,
        }));
        let weak = Arc::downgrade(&events);
        let read = move || {
            while weak.upgrade().map(|it| lock(&it).read()).is_some() {
                std::thread::sleep(READ_INTERVAL);
            }
        };
        let thread = std::thread::Builder::new().name("inotify".to_owned());
        thread.spawn(read).map(|_| Self(events))
    }

    /// Call it before the entries of a directory are read.
    pub(super) fn watch(&self, directory: &Node<'_>) -> io::Result<()> {
        let flags = WatchFlags::MODIFY
            | WatchFlags::ATTRIB
            | WatchFlags::CLOSE_WRITE
            | WatchFlags::CREATE
            | WatchFlags::DELETE
            | WatchFlags::MOVE;
        let mut events = lock(&self.0);
        let watch = inotify::add_watch(&events.inotify, directory.stable_path(), flags)?;
        let path = directory.path.as_os_str().as_bytes();
        events.directories.insert(watch, path.to_vec());
        Ok(())
    }

    /// Returns the changes since the last call, or `None` if they are not all known.
    pub(super) fn take(&self) -> Option<Paths> {
        let mut events = lock(&self.0);
        events.read();
        let paths = std::mem::take(&mut events.paths);
        (!std::mem::take(&mut events.has_missed_some)).then_some(paths)
    }
}

fn lock(events: &Mutex<Events>) -> MutexGuard<'_, Events> {
    events.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Events {
    fn read(&mut self) {
        let replaced =
            ReadFlags::CREATE | ReadFlags::DELETE | ReadFlags::MOVED_FROM | ReadFlags::MOVED_TO;
        let mut buffer = [MaybeUninit::uninit(); 32 << 10];
        let mut reader = inotify::Reader::new(&self.inotify, &mut buffer);
        // Events can arrive as fast as they are read.
        for _ in 0..1 << 20 {
            let event = match reader.next() {
                Ok(event) => event,
                Err(Errno::AGAIN) => return,
                Err(_) => break,
            };
            let flags = event.events();
            self.has_missed_some |= self.paths.len() > MAX_PATHS
                || flags.intersects(ReadFlags::QUEUE_OVERFLOW | ReadFlags::UNMOUNT);
            if flags.contains(ReadFlags::IGNORED) {
                self.directories.remove(&event.wd());
            }
            let directory = self.directories.get(&event.wd());
            let Some(mut path) = directory.filter(|_| !self.has_missed_some).cloned() else {
                continue;
            };
            if let Some(name) = event.file_name() {
                path.extend((!path.is_empty()).then_some(b'/'));
                path.extend(name.to_bytes());
            }
            let touch = match flags {
                ReadFlags::CLOSE_WRITE => Touch::Opened,
                ReadFlags::ATTRIB => Touch::Attributes,
                _ if flags.intersects(replaced) => Touch::Replaced,
                _ => Touch::Changed,
            };
            let known = self.paths.entry(path).or_insert(touch);
            // Setting the times of a file that was open hides a write to a mapping.
            if *known != touch {
                *known = touch.max(*known).max(Touch::Changed);
            }
        }
        self.has_missed_some = true;
    }
}
