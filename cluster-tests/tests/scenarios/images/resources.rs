//! Lists the cgroups, directories, mounts and other system resources that containers and builds use
//! on a node, to detect leaks.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use anyhow::{Result, ensure};
use fleet_cluster_tests::images::{DEADLINE, entries};
use fleet_cluster_tests::node::Node;
use fleet_cluster_tests::wait;

/// The names of the resources, by kind.
#[derive(Debug)]
pub(super) struct Resources(BTreeMap<&'static str, BTreeSet<PathBuf>>);

impl Resources {
    pub(super) fn measure(node: &Node) -> Result<Resources> {
        let cgroups = node.cgroups()?;
        let cgroups = cgroups
            .iter()
            .flat_map(|top| entries(top))
            .filter(|path| path.is_dir());
        let directories = ["builds", "containers", "frontends"]
            .map(|name| entries(&node.dir.join("worker").join(name)));
        // A leaked network namespace keeps its veth pair, so the devices reveal it.
        let devices = std::fs::read_to_string("/proc/net/dev")?;
        let devices = devices
            .lines()
            .filter_map(|line| Some(line.split_once(':')?.0.trim().into()));
        let mounts = std::fs::read_to_string("/proc/self/mounts")?;
        let mounts = mounts
            .lines()
            .filter_map(|line| line.split(' ').nth(1).map(PathBuf::from));
        Ok(Resources(BTreeMap::from([
            ("cgroups", cgroups.collect()),
            ("directories", directories.into_iter().flatten().collect()),
            ("mount namespaces", mount_namespaces(node)),
            (
                "mounts",
                mounts.filter(|path| path.starts_with(&node.dir)).collect(),
            ),
            ("network devices", devices.collect()),
            ("partial layers", partial_layers(node)),
        ])))
    }

    /// Returns the kinds that have more entries than `before`. Counts are compared, because a
    /// replaced frontend has another name.
    pub(super) fn grown_since(&self, before: &Resources) -> Vec<&'static str> {
        let grown = self
            .0
            .iter()
            .filter(|(kind, names)| names.len() > before.0[*kind].len());
        grown.map(|(kind, _)| *kind).collect()
    }

    /// Waits until the node uses no more resources than `self` lists.
    pub(super) async fn expect_no_leak(&self, node: &Node) -> Result<()> {
        wait::until_within("resources to be released", DEADLINE, async || {
            let now = Resources::measure(node)?;
            let leaked = now.grown_since(self);
            ensure!(
                leaked.is_empty(),
                "leaked {leaked:?}: {self:?}, now {now:?}"
            );
            Ok(())
        })
        .await
    }
}

/// Returns the layers that are being unpacked.
pub(super) fn partial_layers(node: &Node) -> BTreeSet<PathBuf> {
    let hidden = |path: &PathBuf| {
        path.file_name()
            .is_some_and(|name| name.as_encoded_bytes().starts_with(b"."))
    };
    entries(&node.dir.join("worker/layers"))
        .into_iter()
        .filter(hidden)
        .collect()
}

/// Returns the mount namespaces of all processes that have a mount in the data directory.
fn mount_namespaces(node: &Node) -> BTreeSet<PathBuf> {
    let dir = node.dir.to_string_lossy();
    entries(Path::new("/proc"))
        .into_iter()
        .filter(|process| {
            std::fs::read_to_string(process.join("mountinfo"))
                .is_ok_and(|mounts| mounts.contains(&*dir))
        })
        .filter_map(|process| std::fs::read_link(process.join("ns/mnt")).ok())
        .collect()
}
