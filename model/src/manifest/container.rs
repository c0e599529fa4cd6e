//! The options of a container that `docker run` has too.

use std::collections::{BTreeMap, BTreeSet};

use fleet_wire::Wire;

use super::Run;

#[derive(Clone, Debug, Default, PartialEq, Eq, Wire)]
pub struct ContainerOptions {
    /// `dockerDefaults`: the program gets only the variables that the manifest gives it, its
    /// commands are templates that no shell runs, and each VOLUME of its image is kept.
    #[wire(1)]
    pub docker_defaults: bool,
    /// Templates, which a variable of the same name does not override.
    #[wire(2)]
    pub variables: BTreeMap<String, String>,
    /// The variables that it gets if they are set.
    #[wire(3)]
    pub optional_variables: BTreeSet<String>,
    #[wire(4)]
    pub health_command: Option<Run>,
    #[wire(5)]
    pub health_retries: Option<u32>,
    #[wire(6)]
    pub files: Vec<SourceMount>,
    /// The paths of the volumes that get the files of the image while they are empty.
    #[wire(7)]
    pub filled_volumes: BTreeSet<String>,
    #[wire(8)]
    pub user: Option<String>,
    #[wire(9)]
    pub working_dir: Option<String>,
    #[wire(10)]
    pub stop_signal: Option<String>,
    #[wire(11)]
    pub hostname: Option<String>,
    /// Further names under which other services reach it.
    #[wire(12)]
    pub aliases: BTreeSet<String>,
    /// Two services that have networks reach each other only if they share one.
    #[wire(13)]
    pub networks: BTreeSet<String>,
    /// Addresses for its `/etc/hosts`, by name.
    #[wire(14)]
    pub extra_hosts: BTreeMap<String, String>,
    #[wire(15)]
    pub max_processes: Option<u32>,
    #[wire(16)]
    pub max_open_files: Option<u32>,
    /// `fillVolumes` is an empty list.
    #[wire(17)]
    pub fills_no_volumes: bool,
}

/// An entry of `files`: a file or directory of the source. It is mounted read-only, or else fills
/// the volume with the same path.
#[derive(Clone, Debug, PartialEq, Eq, Wire)]
pub struct SourceMount {
    /// Relative to the root of the source.
    #[wire(1)]
    pub source: String,
    #[wire(2)]
    pub path: String,
    /// Identifies the content. Set when the build is created.
    #[wire(3)]
    pub fingerprint: String,
}

impl ContainerOptions {
    pub(crate) fn shares_network_with(&self, other: &Self) -> bool {
        let (own, other) = (&self.networks, &other.networks);
        own.is_empty() || other.is_empty() || !own.is_disjoint(other)
    }
}
