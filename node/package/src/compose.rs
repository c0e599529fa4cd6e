//! Finds the Compose files of a source, and translates them.

use std::path::Path;

use fleet_manifest::compose::{self, Input, NAMES, OVERLAY, PathKind, Translation};

use crate::{
    error::Error,
    options::Options,
    tree::{Tree, normalize},
    yaml,
};

/// The Compose files of a source, with their texts.
pub(super) struct Files(pub(super) Vec<(String, String)>);

impl Files {
    /// Returns the files that `--manifest` names, or else the one with a default name.
    pub(super) fn find(tree: &impl Tree, options: &Options) -> Result<Option<Self>, Error> {
        let mut files = Vec::new();
        for path in &options.manifests {
            let path = path.trim_start_matches("./");
            match tree.read_text(path)? {
                Some(text) if !files.is_empty() || compose::is_compose(path, &text) => {
                    files.push((path.to_owned(), text))
                }
                _ if options.manifests.len() == 1 => return Ok(None),
                Some(_) => {
                    return Err(Error::usage("only Compose files can be merged")
                        .hint("give --manifest once"));
                }
                None => return Err(Error::invalid(format!("no {path} in {}", tree.name()))),
            }
            if normalize(Path::new(path)).is_none() {
                return Err(Error::invalid(format!("{path} is outside the source"))
                    .hint("give --manifest a path relative to the source"));
            }
        }
        for name in NAMES {
            if files.is_empty() {
                files.extend(tree.read_text(name)?.map(|text| (name.to_owned(), text)));
            }
        }
        let mut files = Self(files);
        let Some(overlay) = files.overlay_path() else {
            return Ok(None);
        };
        if files.0.iter().all(|(path, _)| *path != overlay) {
            files
                .0
                .extend(tree.read_text(&overlay)?.map(|text| (overlay, text)));
        }
        Ok(Some(files))
    }

    pub(super) fn overlay_path(&self) -> Option<String> {
        Some(
            Path::new(&self.0.first()?.0)
                .with_file_name(OVERLAY)
                .display()
                .to_string(),
        )
    }

    pub(super) fn path(&self) -> &str {
        &self.0[0].0
    }

    /// The lines that are not comments. A choice between files must not depend on their being valid.
    fn lines(&self) -> impl Iterator<Item = &str> {
        self.0
            .iter()
            .flat_map(|it| it.1.lines())
            .filter(|it| !it.trim_start().starts_with('#'))
    }

    pub(super) fn contains(&self, text: &str) -> bool {
        self.lines().any(|it| it.contains(text))
    }

    /// Whether it builds the app. Laravel Sail only builds tools, and mounts the code.
    pub(super) fn builds(&self) -> bool {
        let builds = |(_, text): &(String, String)| match yaml::parse(text)["services"].as_object()
        {
            Some(services) => services.values().any(|it| it.get("build").is_some()),
            // The choice of a file must not depend on its being valid.
            None => self.contains("build:"),
        };
        self.0.iter().any(builds) && !self.contains("LARAVEL_SAIL")
    }

    /// Whether it only starts databases and tools for the development of the app beside it.
    pub(super) fn has_only_supporting_images(&self) -> bool {
        let values = self.lines().flat_map(|it| it.split("image:").skip(1));
        let mut images =
            values.filter_map(|it| it.split([' ', '"', '\'', ',']).find(|it| !it.is_empty()));
        self.contains("LARAVEL_SAIL")
            || self.contains("image:")
                && images.all(|it| compose::is_supporting_image(it.trim_end_matches('}')))
    }

    pub(super) fn translate(&self, tree: &impl Tree, options: &Options) -> Translation {
        let mut translation = compose::translate(&Input {
            files: &self.0,
            source: &Source(tree),
            variables: options.variables.as_ref(),
        });
        let overrides = NAMES.map(|name| name.replace("compose.", "compose.override."));
        for name in overrides
            .iter()
            .filter(|it| options.manifests.is_empty() && tree.kind(it.as_ref()) != PathKind::Absent)
        {
            translation.warnings.push(format!(
                "{name} is not used, because it usually has settings for development; \
                 to use it: --manifest {} --manifest {name}",
                self.path()
            ));
        }
        translation
    }
}

struct Source<'a, T>(&'a T);

impl<T: Tree> compose::Source for Source<'_, T> {
    fn read(&self, path: &str) -> Result<String, String> {
        self.0
            .read_text(path)
            .map_err(|it| it.message)?
            .ok_or_else(|| "it is not a file".to_owned())
    }

    fn kind(&self, path: &str) -> PathKind {
        self.0.kind(Path::new(path))
    }

    fn is_tracked(&self, path: &str) -> bool {
        self.0.is_tracked(Path::new(path))
    }
}
