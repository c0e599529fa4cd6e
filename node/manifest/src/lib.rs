//! `fleet.yml` becomes the model's manifest, or errors with line and column.
//!
//! `convox.yml` is read as it is: the same keys mean the same. Every key of that format is in one
//! table ([`keys`]), against which the text is checked from top to bottom before anything is read
//! out of it; a key that is not known is an error with the nearest one that is, because a misspelt
//! `health` would otherwise be found out in production.
//!
//! The text is data from outside. It is read within budgets ([`LARGEST`], [`DEEPEST`], [`ALIASED`])
//! and with YAML 1.2's idea of booleans, so that `no` stays a word.
//!
//! What is absent: the values of variables. `${NAME}` is left in texts, checked for what can be
//! checked without them, and filled in by the model when a release is loaded.

mod check;
mod crontab;
mod error;
mod fields;
mod keys;
mod node;
mod prune;
mod read;
mod reference;
mod schema;
mod values;

use fleet_model::{ids::ServiceName, manifest::Manifest};

use self::node::Node;
pub use self::{crontab::add_crontab, error::ManifestError, reference::reference, schema::schema};

/// Bytes of a manifest; depth of its nesting; nodes that its aliases may add to it
/// (reliability.md 5.3 row 5).
pub const LARGEST: usize = 1 << 20;
pub const DEEPEST: usize = 64;
pub const ALIASED: usize = 1000;

/// The valid parts of a manifest, and the errors in the rest.
#[derive(Debug, Default)]
pub struct Report {
    /// Complete only if there are no errors.
    pub manifest: Manifest,
    /// Unknown keys and invalid values in the order of the text, then conflicts between values.
    pub errors: Vec<ManifestError>,
    removed: prune::Removed,
}

impl Report {
    /// Whether this key of a service is missing from `manifest` because of an error.
    #[must_use]
    pub fn lost(&self, service: &ServiceName, key: &'static str) -> bool {
        self.removed.contains(&(service.to_string(), key))
    }

    /// Records the error, if there is one.
    fn keep<T>(&mut self, result: Result<T, ManifestError>) -> Option<T> {
        result.map_err(|error| self.errors.push(error)).ok()
    }

    fn failed(error: ManifestError) -> Self {
        Self {
            errors: vec![error],
            ..Self::default()
        }
    }
}

/// Reads a manifest.
///
/// # Errors
/// The first of [`Report::errors`].
pub fn parse(text: &str) -> Result<Manifest, ManifestError> {
    let report = report(text);
    let first = report.errors.into_iter().next();
    first.map_or(Ok(report.manifest), Err)
}

/// Reads as much of a manifest as possible. Only a YAML syntax error stops it.
#[must_use]
pub fn report(text: &str) -> Report {
    // Readers of YAML recurse: a level costs tens of kilobytes in an unoptimised build, and the
    // deepest text allowed must not overflow the stack of whichever thread this is called on.
    std::thread::scope(|scope| {
        let reader = std::thread::Builder::new()
            .stack_size(STACK)
            .spawn_scoped(scope, || report_here(text));
        let refused = |what| Report::failed(ManifestError::at(error::Position::default(), what));
        match reader.map(std::thread::ScopedJoinHandle::join) {
            Ok(Ok(report)) => report,
            Ok(Err(_)) => refused("reading it failed unexpectedly"),
            Err(_) => refused("there is no memory to read it with"),
        }
    })
}

/// Address space of the stack; only what is touched costs memory.
const STACK: usize = 32 << 20;

fn report_here(text: &str) -> Report {
    let mut root = match Node::parse(text) {
        Ok(root) => root,
        Err(error) => return Report::failed(error),
    };
    let mut report = Report {
        errors: check::check(&root),
        ..Report::default()
    };
    if !report.errors.is_empty() {
        report.removed = prune::prune(&mut root);
    }
    report.manifest = read::manifest(text, &root, &mut report);
    report
}

#[cfg(test)]
mod tests;
