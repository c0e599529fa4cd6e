//! The files of a commit, as `git archive` exports them. In a subdirectory of a repository, only
//! that subdirectory is exported, so one repository can contain several apps.

use std::fs::File;
use std::io::{self, Seek as _};
use std::path::{Path, PathBuf};

use fleet_manifest::compose::PathKind;
use tar::EntryType;

use super::Scratch;
use super::checks::MAX_BYTES;
use super::git::{Commit, Object};
use super::report::{Report, join_paths};
use super::selection::{ListSelected, Selection};
use super::tree::{Content, Entries, Entry, Tree, check_text_size};
use super::{
    scratch::scratch_directory,
    tree::{MAX_TEXT_BYTES, is_placeholder, normalize},
};
use crate::error::Error;

pub(super) struct CommitTree<'a> {
    commit: &'a Commit,
    /// The path and the id of the Git tree object that is the root, if that is a subdirectory.
    subtree: Option<(PathBuf, String)>,
    /// The commit time, which serves as the modification time of all files.
    time: u64,
    /// The outputs of `git archive`, which hold the content of the listed entries. The first is the
    /// commit, and the others are the targets of followed links.
    archives: Vec<Scratch>,
}

impl<'a> CommitTree<'a> {
    pub(super) fn new(commit: &'a Commit) -> Result<Self, Error> {
        Ok(Self {
            commit,
            subtree: None,
            time: commit.time()?,
            archives: Vec::new(),
        })
    }

    fn object(&self, path: &Path) -> Result<Option<Object>, Error> {
        match (&self.subtree, normalize(path)) {
            (None, _) => self.commit.object(path),
            (Some((base, _)), Some(path)) => self
                .commit
                .object(&PathBuf::from_iter(base.iter().chain(&path))),
            (Some(_), None) => Ok(None),
        }
    }

    fn subtree_id(&self) -> Option<&str> {
        Some(&self.subtree.as_ref()?.1)
    }

    /// Lists the commit, or with `tree` the Git tree object that the symbolic link at `prefix`
    /// leads to. A link is followed only if a build context or Dockerfile is at or below it.
    fn export(
        &mut self,
        prefix: &Path,
        tree: Option<&str>,
        selection: &Selection,
    ) -> Result<Entries, Error> {
        // Limit the total size of link targets. Each link is exported separately, so a small push
        // could otherwise fill the disk of a node.
        let linked = self
            .archives
            .iter()
            .skip(1)
            .filter_map(|archive| archive.path().metadata().ok());
        if linked.map(|metadata| metadata.len()).sum::<u64>() > MAX_BYTES {
            let message = format!(
                "build paths that are links lead to more than {} GiB",
                MAX_BYTES >> 30
            );
            return Err(Error::invalid(message).hint("set build.path to the targets of the links"));
        }
        let (scratch, exported) = self.entries(tree)?;
        self.archives.push(scratch);
        let mut entries = Entries::new();
        for (path, entry) in exported {
            let path = prefix.join(path);
            if matches!(entry, Entry::Link(_))
                && selection.contains_build_path(&path)
                && let Some(target) = self.object(&path)?
                && target.is_tree
            {
                entries.extend(self.export(&path, Some(&target.id), selection)?);
            } else if selection.includes(&path) {
                entries.insert(path, entry);
            }
        }
        Ok(entries)
    }

    fn entries(&self, tree: Option<&str>) -> Result<(Scratch, Entries), Error> {
        let (scratch, file) = Scratch::create()?;
        self.commit.archive(tree.or(self.subtree_id()), file)?;
        let entries = index_tar(scratch.path()).map_err(|error| {
            Error::failed(format!("cannot read the output of git archive: {error}"))
        })?;
        Ok((scratch, entries))
    }
}

impl Tree for CommitTree<'_> {
    const ALWAYS_APPLIES_DOCKERIGNORE: bool = false;
    const LFS_REMEDY: &'static str = "deploy a checkout instead: git lfs pull && fleet deploy";

    fn read(&self, path: &Path) -> Result<Option<Vec<u8>>, Error> {
        let Some(object) = self.object(path)?.filter(|object| !object.is_tree) else {
            return Ok(None);
        };
        check_text_size(path, object.size)?;
        self.commit.content(&object).map(Some)
    }

    fn is_directory(&self, path: &Path) -> bool {
        matches!(self.object(path), Ok(Some(object)) if object.is_tree)
    }

    fn top_level(&self) -> Vec<PathBuf> {
        self.commit.names(self.subtree_id()).unwrap_or_default()
    }

    fn take_archive(&mut self) -> Option<Scratch> {
        // The archive of a tree object has the present time.
        (self.subtree.is_none() && !self.archives.is_empty()).then(|| self.archives.remove(0))
    }

    fn modified(&self) -> u64 {
        self.time
    }

    fn name(&self) -> String {
        match &self.subtree {
            Some((base, _)) => format!("{} of commit {:.7}", base.display(), self.commit.hash),
            None => format!("commit {:.7}", self.commit.hash),
        }
    }

    fn kind(&self, path: &Path) -> PathKind {
        let has_files = |(_, entries): (_, Entries)| {
            entries
                .iter()
                .any(|(path, it)| !matches!(it, Entry::Directory) && !is_placeholder(path))
        };
        match normalize(path).and_then(|path| self.object(&path).ok()?) {
            Some(object) if !object.is_tree => PathKind::File,
            Some(object) if self.entries(Some(&object.id)).map_or(true, has_files) => {
                PathKind::Directory
            }
            _ => PathKind::Absent,
        }
    }

    fn is_tracked(&self, _: &Path) -> bool {
        true
    }

    /// Links are left out, because they could lead to files of the machine.
    fn on_disk<T>(&self, read: impl FnOnce(&Path) -> Result<T, Error>) -> Result<T, Error> {
        let (directory, (_archive, entries)) = (scratch_directory()?, self.entries(None)?);
        for (path, entry) in &entries {
            let (Entry::File(content), Some(path)) = (entry, normalize(path)) else {
                continue;
            };
            let to = directory.path().join(&path);
            let copy = || {
                std::fs::create_dir_all(to.with_file_name(""))?;
                io::copy(
                    &mut io::Read::take(content.open()?, MAX_TEXT_BYTES + 1),
                    &mut File::create(&to)?,
                )
            };
            copy().map_err(|error| Error::unreadable(&path, &error))?;
        }
        read(directory.path())
    }
}

impl ListSelected for CommitTree<'_> {
    fn within(&self, directory: &Path) -> Option<Self> {
        let tree = self.object(directory).ok()?.filter(|it| it.is_tree)?;
        Some(Self {
            subtree: Some((directory.to_owned(), tree.id)),
            archives: Vec::new(),
            ..*self
        })
    }

    fn list(&mut self, selection: &Selection, report: &mut Report) -> Result<Entries, Error> {
        let submodules = self.commit.submodules()?;
        let base = self.subtree.as_ref().map_or(Path::new(""), |it| &it.0);
        if let Some(names) = join_paths(
            submodules
                .iter()
                .filter_map(|path| path.strip_prefix(base).ok())
                .filter(|path| selection.may_include_below(path)),
        ) {
            report.warnings.push(format!(
                "a commit does not contain the files of its submodules: {names}; \
                 to include them, release the directory: fleet release create ."
            ));
        }
        self.export(Path::new(""), None, selection)
    }
}

/// The entries of an uncompressed tar. Their content stays in the file.
fn index_tar(archive: &Path) -> io::Result<Entries> {
    let mut file = File::open(archive)?;
    // On some systems a file in /dev/fd shares its position with the writer.
    file.rewind()?;
    let mut entries = Entries::new();
    for entry in tar::Archive::new(file).entries_with_seek()? {
        let entry = entry?;
        let indexed = match entry.header().entry_type() {
            EntryType::Directory => Entry::Directory,
            EntryType::Symlink => Entry::Link(entry.link_name()?.unwrap_or_default().into()),
            EntryType::Regular => Entry::File(Content::Disk {
                file: archive.to_owned(),
                offset: entry.raw_file_position(),
                size: entry.size(),
                executable: entry.header().mode()? & 0o111 != 0,
            }),
            _ => continue,
        };
        entries.insert(entry.path()?.components().collect(), indexed);
    }
    Ok(entries)
}
