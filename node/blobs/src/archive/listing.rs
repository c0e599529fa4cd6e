//! The paths in an archive, to find build directories and Dockerfiles without unpacking it.

use std::collections::BTreeMap;

use fleet_model::rules::images::{SourceTree, source_path};

/// The maximum number of symbolic links that are followed for one path, as in Linux.
const MAX_LINKS: usize = 40;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Listing(BTreeMap<String, Entry>);

#[derive(Clone, Debug, PartialEq, Eq)]
enum Entry {
    File,
    Directory,
    Link(String),
    /// Holds the path of a regular file.
    HardLink(String),
}

impl Listing {
    pub fn add_file(&mut self, path: &[u8]) {
        self.0.insert(text(path), Entry::File);
    }

    pub fn add_directory(&mut self, path: &[u8]) {
        self.0.insert(text(path), Entry::Directory);
    }

    pub(super) fn add_link(&mut self, path: &[u8], target: &[u8]) {
        self.0.insert(text(path), Entry::Link(text(target)));
    }

    pub(super) fn add_hard_link(&mut self, path: &[u8], target: &[u8]) {
        self.0.insert(text(path), Entry::HardLink(text(target)));
    }

    /// Returns the path of the entry that has the content of the file `path`.
    #[must_use]
    pub fn content_path(&self, path: &str) -> Option<String> {
        let path = self.resolve(path)?;
        match self.0.get(&path)? {
            Entry::File => Some(path),
            Entry::HardLink(target) => Some(target.clone()),
            Entry::Directory | Entry::Link(_) => None,
        }
    }

    /// Returns `path` with its symbolic links resolved, or `None` for a loop or a path outside the
    /// root.
    pub fn resolve(&self, path: &str) -> Option<String> {
        let mut path = path.to_owned();
        for _ in 0..MAX_LINKS {
            let mut ends = path
                .match_indices('/')
                .map(|(at, _)| at)
                .chain([path.len()]);
            let link = ends.find_map(|end| match self.0.get(&path[..end])? {
                Entry::Link(target) => Some((path.split_at(end), target)),
                Entry::File | Entry::Directory | Entry::HardLink(_) => None,
            });
            let Some(((link, rest), target)) = link else {
                return Some(path);
            };
            path = source_path(&format!("{link}/../{target}{rest}"))?;
        }
        None
    }
}

impl SourceTree for Listing {
    fn is_file(&self, path: &str) -> bool {
        self.content_path(path).is_some()
    }

    fn is_directory(&self, path: &str) -> bool {
        self.resolve(path).is_some_and(|path| {
            // Archives need not have entries for directories.
            let prefix = format!("{path}/");
            let next = self.0.range(prefix.clone()..).next();
            path.is_empty()
                || self.0.get(&path) == Some(&Entry::Directory)
                || next.is_some_and(|(name, _)| name.starts_with(&prefix))
        })
    }
}

fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_are_found_through_links_and_implied_directories() {
        let mut listing = Listing::default();
        listing.add_file(b"apps/web/Dockerfile");
        listing.add_link(b"web", b"apps/web");
        listing.add_link(b"api/Dockerfile", b"../web/Dockerfile");
        listing.add_link(b"loop", b"loop");
        for (path, file, directory) in [
            ("apps", false, true),
            ("app", false, false),
            ("web", false, true),
            ("api/Dockerfile", true, false),
            ("loop/Dockerfile", false, false),
        ] {
            assert_eq!(
                (listing.is_file(path), listing.is_directory(path)),
                (file, directory),
                "{path}"
            );
        }
    }
}
