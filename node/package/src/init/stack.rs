//! The result of detecting the language of an app.

use std::collections::BTreeMap;

use super::{install::is_plain_path, resources::Resource};
use crate::report::join_paths;

/// How an app is built and started.
pub(super) struct Stack {
    /// Tells the user what was detected from which file, such as `Gemfile: Ruby 3`.
    pub(super) finding: String,
    pub(super) notes: Vec<String>,
    /// What will not work without a change.
    pub(super) warnings: Vec<String>,
    /// If the app's own code chooses the port: the extensions of that code.
    pub(super) listener: Option<&'static str>,
    /// The values for the template of the Dockerfile.
    pub(super) values: BTreeMap<&'static str, String>,
    /// The shell line that starts the web server, or `None` for the command of the image. The error
    /// names what is missing to determine the command.
    pub(super) command: Result<Option<String>, String>,
    /// For a static site: the prefixes of the paths that visitors can download.
    pub(super) published: &'static [&'static str],
    /// Further lines of `.dockerignore`.
    pub(super) ignored: &'static str,
    /// Secrets, each with its length if that is fixed.
    pub(super) generated: Vec<(&'static str, Option<u8>)>,
    /// The database that the framework is configured for.
    pub(super) database: Option<Resource>,
    /// The command that creates and updates the tables.
    pub(super) migration: Option<String>,
    pub(super) settings: Settings,
    /// The path and text of a further file to write.
    pub(super) file: Option<(String, String)>,
}

/// What the manifest gives to each service.
#[derive(Default)]
pub(super) struct Settings {
    /// Entries of `environment`.
    pub(super) defaults: Vec<String>,
    pub(super) addresses: BTreeMap<&'static str, &'static str>,
    pub(super) build_secrets: Vec<String>,
    pub(super) resources: Vec<Resource>,
    /// The directory of a SQLite file.
    pub(super) volume: Option<&'static str>,
    /// Whether a resource or the volume has the app's tables.
    pub(super) has_database: bool,
}

impl Stack {
    pub(super) fn new(finding: String, command: Result<Option<String>, String>) -> Self {
        Self {
            finding,
            notes: Vec::new(),
            warnings: Vec::new(),
            listener: None,
            values: BTreeMap::new(),
            command,
            published: &[],
            ignored: "",
            generated: Vec::new(),
            settings: Settings::default(),
            file: None,
            database: None,
            migration: None,
        }
    }

    /// Whether the manifest gives a value to a variable.
    pub(super) fn provides(&self, name: &str) -> bool {
        let settings = &self.settings;
        let bound = settings.resources.iter().flat_map(Resource::bound);
        let mut entries = bound.chain(settings.defaults.clone());
        entries.any(|it| it.split('=').next() == Some(name))
            || settings.addresses.contains_key(name)
            || self.generated.iter().any(|it| it.0 == name)
    }

    pub(super) fn with(mut self, name: &'static str, value: impl Into<String>) -> Self {
        self.values.insert(name, value.into());
        self
    }
}

/// Returns the only path, or else the only one that serves HTTP. The error lists the candidates, or
/// is `missing` if there are none.
pub(super) fn only_server<'a>(
    paths: impl Iterator<Item = &'a str>,
    serves_http: impl Fn(&str) -> bool,
    missing: &str,
) -> Result<&'a str, String> {
    let all = Vec::from_iter(paths);
    let servers = Vec::from_iter(all.iter().copied().filter(|it| serves_http(it)));
    match (&all[..], &servers[..]) {
        ([only], _) | (_, [only]) if is_plain_path(only) => Ok(only),
        ([only], _) | (_, [only]) => Err(format!("the path {only:?} has special characters")),
        _ => Err(join_paths(all).map_or(missing.to_owned(), |it| {
            format!("the server could be any of {it}")
        })),
    }
}
