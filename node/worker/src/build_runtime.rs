//! The interface for running build steps. A step is isolated like a frontend, but may write to its
//! source tree.

use std::{collections::BTreeMap, collections::BTreeSet, fmt, path::Path, path::PathBuf};

use fleet_model::{ids::BuildId, manifest::Run, process::assignment::Limits};
use fleet_supervisor::ProcessExit;
use fleet_wire::Wire;

use super::error::RuntimeError;

/// Identifies one attempt at a build. The field numbers match those of `BuildOrder`, the leader's
/// request to run a build, so that the key can be decoded from that message.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Wire)]
pub(crate) struct BuildKey {
    #[wire(1)]
    pub(crate) build: BuildId,
    #[wire(2)]
    pub(crate) attempt: u32,
}

impl fmt::Display for BuildKey {
    /// Formats the key for file and process names: `babcdefghij-1`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let build = self.build.as_str().to_ascii_lowercase();
        write!(f, "{build}-{}", self.attempt)
    }
}

impl BuildKey {
    /// Parses the output of `Display`.
    #[must_use]
    pub(crate) fn parse(text: &str) -> Option<Self> {
        let (build, attempt) = text.rsplit_once('-')?;
        let key = Self {
            build: BuildId::parse(&build.to_ascii_uppercase())?,
            attempt: attempt.parse().ok()?,
        };
        (key.to_string() == text).then_some(key)
    }
}

/// One command of a build.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct BuildStep {
    pub(crate) key: BuildKey,
    /// The index among the steps of the build.
    pub(crate) number: usize,
    /// The directory of the build, as passed to [`BuildRuntime::open`].
    pub(crate) directory: PathBuf,
    /// The working directory, relative to the tree.
    pub(crate) path: PathBuf,
    pub(crate) command: Run,
    /// The runtime adds `PATH`, `HOME` and `TMPDIR`.
    pub(crate) env: BTreeMap<String, String>,
    pub(crate) limits: Limits,
}

/// The name of the source tree in the directory of a build.
pub(crate) const SOURCE_TREE_DIR: &str = "tree";

/// The internal command of `fleetd` that builds or pulls one image with [`fleet_builder`].
pub const BUILD_IMAGE: &str = "build-image";

/// Runs build steps. All methods are idempotent.
pub(crate) trait BuildRuntime: Send + Sync + 'static {
    /// Returns the builds that have a started step and were not closed, including those from before
    /// this process restarted.
    fn started(&self) -> impl Future<Output = Result<BTreeSet<BuildKey>, RuntimeError>> + Send;

    /// Makes the Unix user that runs the steps the owner of the [`SOURCE_TREE_DIR`] in `directory`.
    fn open(
        &self,
        key: &BuildKey,
        directory: &Path,
    ) -> impl Future<Output = Result<(), RuntimeError>> + Send;

    /// Runs a step to completion. A repeated call waits for the same process or returns its exit.
    fn run(
        &self,
        step: BuildStep,
    ) -> impl Future<Output = Result<ProcessExit, RuntimeError>> + Send;

    /// Returns the ids and the network settings for Dockerfile builds.
    fn confinement(&self) -> Result<fleet_builder::Confinement, RuntimeError>;

    /// Like [`run`](Self::run), for a step that builds or pulls the image that the file `job`
    /// describes.
    fn make_image(
        &self,
        key: &BuildKey,
        number: usize,
        job: &Path,
        limits: Limits,
    ) -> impl Future<Output = Result<ProcessExit, RuntimeError>> + Send;

    /// Returns the directory with the log files of a step, `current` and `previous`.
    fn log(&self, key: &BuildKey, number: usize) -> PathBuf;

    /// Kills and removes all steps of a build. Succeeds for an unknown build.
    fn close(&self, key: &BuildKey) -> impl Future<Output = Result<(), RuntimeError>> + Send;
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_round_trip_as_text() {
        let key = BuildKey {
            build: BuildId::from_index(7),
            attempt: 12,
        };
        assert_eq!(BuildKey::parse(&key.to_string()), Some(key));
        for other in ["", "17", "babc-1", "babcdefghij-01", "babcdefghij"] {
            assert_eq!(BuildKey::parse(other), None, "{other}");
        }
    }
}
