//! Parses `fleet.yml` into the model's manifest, or into errors with line and column.
//!
//! `convox.yml`, the manifest of the Convox platform, is accepted unchanged. All keys are in one
//! table ([`keys`]), against which the whole text is validated before any value is read. An unknown
//! key is reported with the nearest known key, because a misspelt `health` would otherwise only be
//! noticed in production. It is an error in `fleet.yml`, and a warning in `convox.yml`, because
//! Convox ignores it.
//!
//! The text is untrusted. It is parsed within limits ([`MAX_BYTES`], [`MAX_DEPTH`],
//! [`MAX_ALIAS_NODES`]) and with the booleans of YAML 1.2, so `no` is a string.
//!
//! Variables are not expanded here. `${NAME}` stays in strings, and the model substitutes it when a
//! release is loaded.

mod check;
pub mod compose;
mod crontab;
pub mod dotenv;
mod error;
mod fields;
mod keys;
mod merge;
mod node;
mod normalise;
mod own_port;
mod ports;
mod preflight;
mod prune;
mod random;
mod read;
mod reference;
mod schema;
pub mod size;
mod templates;
pub mod text;
mod values;
mod warnings;

use std::collections::BTreeMap;

use fleet_model::{
    ids::{AppName, ServiceName},
    manifest::Manifest,
};

use self::node::Node;
pub use self::{
    crontab::add_crontab,
    error::ManifestError,
    preflight::{Findings, Paths, select_valid},
    random::{Alphabet, RandomValue},
    read::TestCommand,
    reference::reference,
    schema::schema,
    warnings::deploy_warnings,
};
pub use fleet_model::{manifest::parse_canary_steps, rules::images::is_public_variable};

/// The limits for the size of a manifest, its nesting, and the nodes that aliases may add.
pub const MAX_BYTES: usize = 1 << 20;
pub const MAX_DEPTH: usize = 64;
pub const MAX_ALIAS_NODES: usize = 50_000;

/// The most warnings that a report lists. A manifest can have more than fit in a response.
const MAX_WARNINGS: usize = 50;

/// The rules for reading a manifest, which its file name selects.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Dialect {
    Fleet,
    /// Unknown keys are warnings, and `health.grace` extends the time that a frontend has to become
    /// healthy.
    Convox,
}

/// The valid parts of a manifest, and the errors in the rest.
#[derive(Debug, Default)]
pub struct Report {
    /// Complete only if there are no errors.
    pub manifest: Manifest,
    /// The key `app`. Only the client uses it, so it is not stored with a build.
    pub app: Option<AppName>,
    /// The file is YAML, and has no such key.
    pub lacks_app: bool,
    /// The key `generate`. These variables are required, and a build sets those that are missing.
    pub generated: BTreeMap<String, RandomValue>,
    /// The key `test` of the services. Only `fleet test` uses it, so an invalid one does not stop a
    /// deploy.
    pub tests: Vec<Result<TestCommand, ManifestError>>,
    /// Unknown keys and invalid values in the order of the text, then conflicts between values.
    pub errors: Vec<ManifestError>,
    /// Keys that are ignored although the app may depend on them.
    pub warnings: Vec<ManifestError>,
    removed: prune::RemovedKeys,
}

impl Report {
    /// Whether this key of a service is missing from `manifest` because of an error.
    #[must_use]
    pub fn is_key_dropped(&self, service: &ServiceName, key: &'static str) -> bool {
        self.removed.contains(&(service.to_string(), key))
    }

    /// Returns the value, or adds the error to the report and returns `None`.
    fn ok_or_record<T>(&mut self, result: Result<T, ManifestError>) -> Option<T> {
        result.map_err(|error| self.errors.push(error)).ok()
    }

    fn warn(&mut self, warning: impl FnOnce() -> ManifestError) {
        if self.warnings.len() < MAX_WARNINGS {
            self.warnings.push(warning());
        } else if self.warnings.len() == MAX_WARNINGS {
            let more = ManifestError::at(warning().at, "further warnings are not shown");
            self.warnings.push(more);
        }
    }

    fn failed(error: ManifestError) -> Self {
        Self {
            errors: vec![error],
            ..Self::default()
        }
    }
}

/// Reads a `fleet.yml`.
///
/// # Errors
/// The first of [`Report::errors`].
pub fn parse(text: &str) -> Result<Manifest, ManifestError> {
    let report = report("fleet.yml", text);
    let first = report.errors.into_iter().next();
    first.map_or(Ok(report.manifest), Err)
}

/// Reads as much as possible of `text`, the content of the manifest at `path`. Only an error in the
/// YAML itself (syntax, limits or merge keys) stops it.
#[must_use]
pub fn report(path: &str, text: &str) -> Report {
    // Only the exact path `convox.yml` selects the Convox rules. Every other path is read as a
    // `fleet.yml`, because the manifest is uploaded under that name.
    let dialect = match path {
        "convox.yml" => Dialect::Convox,
        _ => Dialect::Fleet,
    };
    on_large_stack(|| report_on_this_thread(text, dialect)).unwrap_or_else(Report::failed)
}

/// The YAML parser is recursive, and one level uses tens of kilobytes in an unoptimised build. A
/// separate thread ensures that the maximum depth does not overflow the caller's stack.
fn on_large_stack<T: Send>(parse: impl FnOnce() -> T + Send) -> Result<T, ManifestError> {
    std::thread::scope(|scope| {
        let reader = std::thread::Builder::new()
            .stack_size(STACK_BYTES)
            .spawn_scoped(scope, parse);
        let refused = |what| ManifestError::at(error::Position::default(), what);
        let reader = reader.map_err(|_| refused("cannot start the parser: out of memory"))?;
        reader
            .join()
            .map_err(|_| refused("the parser failed unexpectedly"))
    })
}

/// The stack size of the parser's thread. Only the pages in use cost memory.
const STACK_BYTES: usize = 32 << 20;

fn report_on_this_thread(text: &str, dialect: Dialect) -> Report {
    let mut root = match Node::parse(text) {
        Ok(root) => root,
        Err(error) => return Report::failed(error),
    };
    if let Err(error) = merge::expand(&mut root) {
        return Report::failed(error);
    }
    let mut report = Report::default();
    own_port::resolve(&mut root, &mut report);
    normalise::normalise(&mut root, dialect, &mut report);
    // Numeric keys whose value contains `${NAME}` cannot be checked yet, so they are set aside.
    let mut numbers = templates::extract(&mut root, dialect);
    report.lacks_app = fields::Fields::of(&root).get("app").is_none();
    report.errors = check::check(&root);
    if !report.errors.is_empty() {
        report.removed = prune::prune(&mut root);
    }
    report.manifest = read::manifest(text, &root, dialect, &mut report);
    for (name, service) in &mut report.manifest.services {
        service.numbers = numbers.remove(name.as_str()).unwrap_or_default();
    }
    read::extend_start_with_gpus(&root, dialect, &mut report.manifest);
    report
}

#[cfg(test)]
mod tests;
