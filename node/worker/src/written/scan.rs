//! Finds the data in a writable layer, and the paths that need a volume for it.

use std::{
    cell::LazyCell,
    collections::BTreeMap,
    fs::{self, DirEntry, File},
    io,
    os::unix::fs::MetadataExt as _,
    path::{Path, PathBuf},
    time::SystemTime,
};

use fleet_images::tree;

use super::logs::is_named_as_log;

/// The number of directory entries in memory.
const BATCH: usize = 1_024;
const MAX_PATHS: usize = 16;
const MAX_PATH_BYTES: usize = 255;
/// A directory of the image with more entries counts as code.
const MAX_PLACEHOLDERS: usize = 1_000;

/// The files that SQLite keeps beside a database.
pub(super) const JOURNALS: [&str; 3] = ["-journal", "-shm", "-wal"];

const TEMPORARY_NAMES: &str =
    ".next .npm .tmp __pycache__ caches locks log logs session sessions temp tmp";
const TEMPORARY_PATHS: &str =
    "dev run usr/bin usr/lib usr/sbin var/lib/apt var/lib/dpkg var/lib/nginx var/lock var/run";
const TEMPORARY_ENDINGS: &str =
    ".cache .lesshst .lock .pid .pyc .tmp .viminfo _history celerybeat-schedule";
/// What a start writes in these directories, the next start writes again.
const GENERATED_NAMES: &str =
    "assets build dist etc node_modules public site-packages static staticfiles vendor";
/// Unrelated programs share these directories.
const SHARED_PATHS: &str = "etc home opt root usr usr/local usr/share usr/src var var/lib var/www";
const CODE_EXTENSIONS: &str =
    "beam cfg cjs class conf css dll erb html ini jar js mjs php pl py rb sh so toml ts yaml yml";

/// The data of one layer. Parts that cannot be read are left out.
#[derive(Default)]
pub(super) struct Scan {
    pub(super) paths: BTreeMap<String, String>,
    pub(super) changed_bytes: u64,
    image: Vec<PathBuf>,
    /// When the container became ready.
    ready: Option<SystemTime>,
    has_code: BTreeMap<PathBuf, bool>,
}

impl Scan {
    /// `image` has the directories of the layers below `layer`.
    pub(super) fn of(layer: &File, image: Vec<PathBuf>, ready: Option<SystemTime>) -> Self {
        let mut scan = Self {
            image,
            ready,
            ..Self::default()
        };
        scan.visit(layer, Path::new(""));
        scan
    }

    fn visit(&mut self, directory: &File, path: &Path) {
        let mut files = Vec::new();
        for entry in fs::read_dir(tree::stable_path(directory))
            .into_iter()
            .flatten()
            .flatten()
        {
            let name = entry.file_name();
            if !entry.file_type().is_ok_and(|it| it.is_dir()) {
                files.push(entry);
            } else if !is_temporary(&path.join(&name))
                && path.iter().count() < tree::MAX_DEPTH
                && let Ok(child) = tree::open_directory(directory, name.as_ref())
            {
                self.visit(&child, &path.join(name));
            }
            if files.len() == BATCH {
                self.add(path, &mut files);
            }
        }
        self.add(path, &mut files);
    }

    /// Takes the files of one directory.
    fn add(&mut self, directory: &Path, files: &mut Vec<DirEntry>) {
        let in_image = LazyCell::new(|| Vec::from_iter(open_in_all(&self.image, directory)));
        let is_generated = directory
            .iter()
            .any(|it| is_in(GENERATED_NAMES, &it.to_string_lossy()));
        let mut names = Vec::new();
        for entry in files.drain(..) {
            let name = entry.file_name().to_string_lossy().into_owned();
            let is_temporary = is_named_as_log(name.as_ref())
                || TEMPORARY_ENDINGS.split(' ').any(|it| name.ends_with(it));
            let Some(file) = entry
                .metadata()
                .ok()
                .filter(|it| it.is_file() && it.len() > 0 && !is_temporary)
            else {
                continue;
            };
            let is_changed = self
                .ready
                .is_some_and(|it| file.modified().ok() >= Some(it));
            let is_of_image = || {
                in_image
                    .iter()
                    .any(|it| tree::open_entry(it, name.as_ref()).is_ok())
            };
            if is_changed || !is_generated && !is_of_image() {
                self.changed_bytes =
                    self.changed_bytes
                        .saturating_add(if is_changed { file.len() } else { 0 });
                names.push(name);
            }
        }
        drop(in_image);
        names.sort_unstable();
        for name in names.iter().take(MAX_PATHS) {
            let database = JOURNALS.iter().find_map(|it| name.strip_suffix(it));
            let file = absolute(&directory.join(database.unwrap_or(name)));
            let path = self
                .volume_for(directory)
                .map_or_else(|| file.clone(), absolute);
            // The first name is the example, so that it rarely changes.
            let example = self.paths.entry(path).or_insert_with(|| file.clone());
            *example = file.min(example.clone());
            if self.paths.len() > MAX_PATHS {
                self.paths.pop_last();
            }
        }
    }

    /// Returns the highest directory around `path` in which the image has no code.
    fn volume_for<'a>(&mut self, path: &'a Path) -> Option<&'a Path> {
        let above = Vec::from_iter(path.ancestors().filter(|it| it.parent().is_some()));
        above.into_iter().rev().find(|path| {
            let is_shared = is_in(SHARED_PATHS, &path.to_string_lossy())
                || path.parent() == Some("home".as_ref());
            let search = || open_in_all(&self.image, path).any(|it| has_code(&it));
            !is_shared && !*self.has_code.entry(path.into()).or_insert_with(search)
        })
    }
}

fn is_temporary(directory: &Path) -> bool {
    let name = directory
        .file_name()
        .unwrap_or_default()
        .to_string_lossy()
        .to_lowercase();
    name.ends_with("cache")
        || is_in(TEMPORARY_NAMES, &name)
        || is_in(TEMPORARY_PATHS, &directory.to_string_lossy())
        || directory.ends_with("framework/views")
}

fn has_code(directory: &File) -> bool {
    let mut count = 0;
    let placeholders = tree::walk(
        &tree::stable_path(directory),
        |tree::Node { path, metadata, .. }| {
            let extension = path.extension().unwrap_or_default().to_string_lossy();
            // Such a page only hides the listing of its directory.
            let is_stub = metadata.len() < 256 && path.file_stem().is_some_and(|it| it == "index");
            let is_code = is_in(CODE_EXTENSIONS, &extension)
                || extension.is_empty() && metadata.mode() & 0o111 != 0;
            count += 1;
            match metadata.is_file() && metadata.len() > 0 && is_code && !is_stub
                || count > MAX_PLACEHOLDERS
            {
                true => Err(io::ErrorKind::Other.into()),
                false => Ok(()),
            }
        },
    );
    placeholders.is_err()
}

fn open_in_all(layers: &[PathBuf], path: &Path) -> impl Iterator<Item = File> {
    layers
        .iter()
        .filter_map(move |it| tree::open_directory(&File::open(it).ok()?, path).ok())
}

fn is_in(words: &str, word: &str) -> bool {
    words.split(' ').any(|it| it == word)
}

/// Visitors can choose the names of files, and those appear in messages.
fn absolute(path: &Path) -> String {
    let mut text =
        format!("/{}", path.display()).replace(|it: char| it.is_control() || it == '`', "?");
    text.truncate(text.floor_char_boundary(MAX_PATH_BYTES));
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the paths for the files that a start has written, and for later ones.
    fn paths(image: &str, at_start: &str, later: &str) -> String {
        let root = tempfile::tempdir().unwrap();
        let ready = SystemTime::now();
        for (layer, names, time) in [
            ("image", image, ready),
            ("upper", at_start, SystemTime::UNIX_EPOCH),
            ("upper", later, ready),
        ] {
            for path in names
                .split_whitespace()
                .map(|it| root.path().join(layer).join(it))
            {
                fs::create_dir_all(path.parent().unwrap()).unwrap();
                fs::write(&path, "x").unwrap();
                File::open(path).unwrap().set_modified(time).unwrap();
            }
        }
        std::os::unix::fs::symlink("/etc", root.path().join("upper/outside")).unwrap();
        let layer = File::open(root.path().join("upper")).unwrap();
        let scan = Scan::of(&layer, vec![root.path().join("image")], Some(ready));
        Vec::from_iter(scan.paths.into_keys()).join(" ")
    }

    #[test]
    fn a_volume_is_proposed_only_where_it_hides_no_code() {
        for (image, later, expected) in [
            (
                "app/main.py",
                "app/db app/db-wal app/media/a/1.jpg",
                "/app/db /app/media",
            ),
            (
                "www/c/t/a.css www/c/up/index.php",
                "www/c/up/2027/1.jpg",
                "/www/c/up",
            ),
            (
                "w/a.php w/data/pages/a.txt",
                "w/data/pages/a.txt w/data/meta/a",
                "/w/data",
            ),
            ("", "var/lib/a/b/c home/a/.b/c", "/home/a/.b /var/lib/a"),
        ] {
            assert_eq!(paths(image, "", later), expected);
        }
    }

    #[test]
    fn caches_logs_and_generated_files_are_no_data() {
        let later = "tmp/a app/.cache/a app/a.log app/a.log.1 run/a root/.bash_history var/lib/php/sessions/a";
        assert_eq!(
            paths("app/a.js", "etc/a.conf app/a.js app/static/a.css", later),
            ""
        );
        assert_eq!(
            paths("app/a.js", "root/.a/key", "app/static/1.jpg"),
            "/app/static /root/.a"
        );
    }
}
