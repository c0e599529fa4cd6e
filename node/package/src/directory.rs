//! Lists the files of a directory to upload. Omits those that Git ignores.

use fleet_manifest::compose::PathKind;
use std::fs::{self, DirEntry};
use std::io::{self, ErrorKind};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use super::checks::{MAX_ENTRIES, link_problem};
use super::git;
use super::gitignore::GitRules;
use super::report::{Report, join_paths};
use super::selection::{ListSelected, Selection};
use super::tree::is_placeholder;
use super::tree::{Content, Entries, Entry, Tree, check_text_size};
use crate::error::Error;

const VERSION_CONTROL: &[&str] = &[".git", ".hg", ".svn", ".jj"];

pub(super) struct DirectoryTree {
    root: PathBuf,
    /// A subdirectory does not see the files above it, as in a commit.
    is_subdirectory: bool,
    rules: std::cell::OnceCell<Option<GitRules>>,
}

impl DirectoryTree {
    pub(super) fn new(path: &Path) -> Result<Self, Error> {
        let root = path
            .canonicalize()
            .map_err(|error| Error::unreadable(path, &error))?;
        Ok(Self {
            root,
            is_subdirectory: false,
            rules: Default::default(),
        })
    }

    /// Returns the rules within a path, or `None` if the path is not uploaded.
    fn rules_in(&self, path: &Path) -> Option<GitRules> {
        let mut rules = self
            .rules
            .get_or_init(|| GitRules::at(&self.root).ok())
            .clone()?;
        let mut at = self.root.clone();
        for name in super::tree::normalize(path)?.iter() {
            at.push(name);
            if rules.ignores(&at, at.is_dir()) {
                return None;
            }
            rules = rules.enter(&at).ok()?;
        }
        Some(rules)
    }
}

impl Tree for DirectoryTree {
    const ALWAYS_APPLIES_DOCKERIGNORE: bool = true;
    const LFS_REMEDY: &'static str = "run: git lfs install && git lfs pull";

    fn read(&self, path: &Path) -> Result<Option<Vec<u8>>, Error> {
        if self.is_subdirectory && super::tree::normalize(path).is_none() {
            return Ok(None);
        }
        let file = self.root.join(path);
        let unreadable = |error| Error::unreadable(path, &error).hint("make it readable");
        match fs::metadata(&file) {
            Ok(metadata) if metadata.is_file() => check_text_size(path, metadata.len())?,
            Err(error) if error.kind() == ErrorKind::PermissionDenied => {
                return Err(unreadable(error));
            }
            _ => return Ok(None),
        }
        fs::read(file).map(Some).map_err(unreadable)
    }

    fn is_directory(&self, path: &Path) -> bool {
        self.root.join(path).is_dir()
    }

    fn top_level(&self) -> Vec<PathBuf> {
        let entries = fs::read_dir(&self.root).into_iter().flatten().flatten();
        entries.map(|entry| entry.file_name().into()).collect()
    }

    fn name(&self) -> String {
        self.root.display().to_string()
    }

    fn kind(&self, path: &Path) -> PathKind {
        let real_path = self.root.join(path);
        // A link in a repository must not upload another file of this machine.
        let is_inside = real_path
            .canonicalize()
            .is_ok_and(|it| it.starts_with(&self.root));
        match (
            fs::metadata(&real_path),
            self.rules_in(path).filter(|_| is_inside),
        ) {
            (Err(_), _) => PathKind::Absent,
            (Ok(it), Some(_)) if !it.is_dir() => PathKind::File,
            (Ok(it), None) if !it.is_dir() => PathKind::IgnoredFile,
            (_, Some(rules)) if has_files(&real_path, Some(&rules)) => PathKind::Directory,
            _ if has_files(&real_path, None) => PathKind::IgnoredDirectory,
            _ => PathKind::Absent,
        }
    }

    fn is_tracked(&self, path: &Path) -> bool {
        git::is_tracked(&self.root, path)
    }

    fn on_disk<T>(&self, read: impl FnOnce(&Path) -> Result<T, Error>) -> Result<T, Error> {
        read(&self.root)
    }
}

impl ListSelected for DirectoryTree {
    fn within(&self, directory: &Path) -> Option<Self> {
        // Another user may have chosen the directory, so a link must not lead out of the source.
        let mut tree = Self::new(&self.root.join(directory)).ok()?;
        tree.is_subdirectory = true;
        (tree.root.is_dir() && tree.root.starts_with(&self.root)).then_some(tree)
    }

    fn list(&mut self, selection: &Selection, report: &mut Report) -> Result<Entries, Error> {
        let mut walk = Walk {
            root: &self.root,
            selection,
            report,
            entries: Entries::new(),
            skipped_special_files: Vec::new(),
        };
        walk.start(Path::new(""), &self.root)
            .map_err(|error| Error::unreadable(&self.root, &error))?;
        if let Some(names) = join_paths(walk.skipped_special_files) {
            walk.report
                .notes
                .push(format!("skipped sockets, pipes and devices: {names}"));
        }
        if walk.entries.is_empty() && !selection.only_listed && !self.top_level().is_empty() {
            let warning = "all files are ignored; check .dockerignore and git status --ignored";
            walk.report.warnings.push(warning.to_owned());
        }
        Ok(walk.entries)
    }
}

/// A recursive walk over a directory. In its methods, `path` is the name in the artefact and
/// `real_path` is the canonical path on disk.
struct Walk<'a> {
    root: &'a Path,
    selection: &'a Selection,
    report: &'a mut Report,
    entries: Entries,
    skipped_special_files: Vec<PathBuf>,
}

impl Walk<'_> {
    /// Walks the root, or the target of a symbolic link that leads to a build context or a
    /// Dockerfile. Other links are not followed.
    fn start(&mut self, path: &Path, real_path: &Path) -> io::Result<()> {
        if git::is_ignored(real_path) {
            self.report.warnings.push(format!(
                "Git ignores all of {}; it is used anyway, without files that other rules ignore",
                real_path.display()
            ));
        }
        let missing = git::missing_submodules(real_path)
            .into_iter()
            .map(|name| path.join(name));
        if let Some(names) =
            join_paths(missing.filter(|path| self.selection.may_include_below(path)))
        {
            self.report.warnings.push(format!(
                "submodules are not checked out: {names}; run: git submodule update --init --recursive"
            ));
        }
        self.directory(path, real_path, &GitRules::at(real_path)?)
    }

    fn directory(&mut self, path: &Path, real_path: &Path, rules: &GitRules) -> io::Result<()> {
        for entry in fs::read_dir(real_path)? {
            // Stop early: the source has too many entries anyway, and it may be a whole home
            // directory.
            if self.entries.len() > MAX_ENTRIES {
                break;
            }
            let entry = entry?;
            if VERSION_CONTROL
                .iter()
                .any(|name| entry.file_name() == *name)
            {
                continue;
            }
            let path = path.join(entry.file_name());
            if let Err(error) = self.entry(&path, &entry, rules)
                && self.selection.includes(&path)
            {
                self.report.unreadable(&path, &error);
            }
        }
        Ok(())
    }

    fn entry(&mut self, path: &Path, entry: &DirEntry, rules: &GitRules) -> io::Result<()> {
        let (real_path, kind) = (entry.path(), entry.file_type()?);
        if rules.ignores(&real_path, kind.is_dir()) {
            if self.selection.is_copied(path) || self.selection.contains_build_path(path) {
                self.report.warnings.push(format!(
                    "the build uses {}, which is not uploaded because Git ignores it; \
                     create it in the build, or track it with git add -f",
                    path.display()
                ));
            }
            return Ok(());
        }
        if kind.is_symlink() && self.selection.contains_build_path(path) && real_path.is_dir() {
            return self.start(path, &real_path.canonicalize()?);
        }
        if kind.is_dir() && self.selection.may_include_below(path) {
            self.directory(path, &real_path, &rules.enter(&real_path)?)?;
        }
        if !self.selection.includes(path) {
            return Ok(());
        }
        let packed = if kind.is_dir() {
            Entry::Directory
        } else if kind.is_symlink() {
            Entry::Link(self.link_target(path, &real_path)?)
        } else if kind.is_file() {
            let metadata = entry.metadata()?;
            Entry::File(Content::Disk {
                file: real_path,
                offset: 0,
                size: metadata.len(),
                executable: metadata.permissions().mode() & 0o111 != 0,
            })
        } else {
            self.skipped_special_files.push(path.to_owned());
            return Ok(());
        };
        self.entries.insert(path.to_owned(), packed);
        Ok(())
    }

    /// Returns the target of a link. A target that resolves to a path inside the root but has a
    /// form that the cluster refuses, such as an absolute path, is rewritten as a relative path.
    fn link_target(&self, path: &Path, real_path: &Path) -> io::Result<PathBuf> {
        let target = fs::read_link(real_path)?;
        if link_problem(path, &target).is_some()
            && let Ok(resolved) = real_path.canonicalize()
            && let Ok(inside) = resolved.strip_prefix(self.root)
        {
            // Use the shortest relative path, so that a link within a build context does not pass
            // through a directory outside that context.
            let parent = path.parent().unwrap_or(path);
            let shared = parent
                .iter()
                .zip(inside)
                .take_while(|(a, b)| a == b)
                .count();
            let mut relative = PathBuf::from(".");
            relative.extend(parent.iter().skip(shared).map(|_| ".."));
            relative.extend(inside.iter().skip(shared));
            return Ok(relative);
        }
        Ok(target)
    }
}

/// Whether a directory has a file that `rules` do not ignore, or cannot be read.
fn has_files(directory: &Path, rules: Option<&GitRules>) -> bool {
    let Ok(entries) = fs::read_dir(directory) else {
        return true;
    };
    entries.flatten().any(|entry| {
        let (path, is_directory) = (entry.path(), entry.file_type().is_ok_and(|it| it.is_dir()));
        !is_placeholder(&path)
            && rules.is_none_or(|it| !it.ignores(&path, is_directory))
            && (!is_directory
                || has_files(&path, rules.and_then(|it| it.enter(&path).ok()).as_ref()))
    })
}
