//! A source that is only the text of a Compose file. It reads nothing from the disk, so the paths in
//! that text cannot reach the files of the control node that packs it.

use std::path::{Path, PathBuf};

use fleet_manifest::compose::{NAMES, PathKind};

use crate::{
    error::Error,
    report::Report,
    selection::{ListSelected, Selection},
    tree::{Entries, Tree, check_text_size, normalize},
};

const NAME: &str = NAMES[0];

pub(super) struct SingleFileTree<'a>(pub(super) &'a str);

impl Tree for SingleFileTree<'_> {
    const ALWAYS_APPLIES_DOCKERIGNORE: bool = false;
    const LFS_REMEDY: &'static str = "";

    fn read(&self, path: &Path) -> Result<Option<Vec<u8>>, Error> {
        if self.kind(path) != PathKind::File {
            return Ok(None);
        }
        check_text_size(path, self.0.len() as u64)?;
        Ok(Some(self.0.into()))
    }

    fn is_directory(&self, path: &Path) -> bool {
        normalize(path).is_some_and(|it| it.as_os_str().is_empty())
    }

    fn top_level(&self) -> Vec<PathBuf> {
        vec![NAME.into()]
    }

    fn name(&self) -> String {
        "the source".to_owned()
    }

    fn kind(&self, path: &Path) -> PathKind {
        match normalize(path).is_some_and(|it| it == Path::new(NAME)) {
            true => PathKind::File,
            false => PathKind::Absent,
        }
    }

    fn is_tracked(&self, _: &Path) -> bool {
        true
    }

    fn on_disk<T>(&self, _: impl FnOnce(&Path) -> Result<T, Error>) -> Result<T, Error> {
        Err(Error::invalid("the source has no code"))
    }
}

impl ListSelected for SingleFileTree<'_> {
    fn within(&self, _: &Path) -> Option<Self> {
        None
    }

    fn list(&mut self, _: &Selection, _: &mut Report) -> Result<Entries, Error> {
        Ok(Entries::new())
    }
}
