//! Container images without internet access: base images, a registry on loopback, apps with a
//! Dockerfile.

mod buildah;
mod notes;
mod project;
mod registry;

use std::collections::BTreeMap;
use std::fs::File;
use std::io::Read as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};

pub use self::buildah::Buildah;
pub use self::notes::{Framework, Site};
pub use self::project::Project;
pub use self::registry::Registry;
use crate::binaries::source_root;
use crate::node::Node;
use crate::programs::{installed, run};

/// The deadline for conditions that involve a build, a pull or the start of a container.
pub const DEADLINE: Duration = Duration::from_secs(120);

/// Returns an error with the reason if this process cannot build and run containers.
pub fn check_machine() -> Result<()> {
    ensure!(rustix::process::geteuid().is_root(), "containers need root");
    for program in ["buildah", "busybox", "docker-registry", "runc", "skopeo"] {
        installed(program).with_context(|| format!("{program} is not installed"))?;
    }
    run(Command::new("unshare").args(["--net", "--mount", "true"]))
        .context("namespaces cannot be created")?;
    Ok(())
}

/// Returns the directory of a locally built substitute for an official image such as
/// `node:20-slim`. The first call builds it, which may download packages.
pub fn base_image(reference: &str) -> Result<PathBuf> {
    let name = reference
        .split_once(':')
        .map_or(reference, |(name, _)| name);
    let script = source_root().join("cluster-tests/base-images");
    Ok(run(Command::new(script).arg(name))?.trim_end().into())
}

/// Returns the entries of a directory, or none if it does not exist.
pub fn entries(directory: &Path) -> Vec<PathBuf> {
    let entries = std::fs::read_dir(directory).into_iter().flatten().flatten();
    entries.map(|entry| entry.path()).collect()
}

/// Returns the files in the blob stores of the nodes, which hold archives and image layers by
/// digest.
pub fn blobs(nodes: &[Node]) -> Vec<PathBuf> {
    nodes
        .iter()
        .flat_map(|node| entries(&node.dir.join("blobs/objects")))
        .collect()
}

/// Returns the sizes of the blobs that are layers, by digest.
pub fn layer_blobs(nodes: &[Node]) -> Result<BTreeMap<String, u64>> {
    let mut layers = BTreeMap::new();
    for path in blobs(nodes) {
        let mut file = File::open(&path)?;
        let mut magic = [0; 4];
        // A layer as fleet stores it begins with a skippable zstd frame.
        if file.read_exact(&mut magic).is_ok() && matches!(magic, [0x50..=0x5f, 0x2a, 0x4d, 0x18]) {
            let name = path.file_name().unwrap_or_default().to_string_lossy();
            layers.insert(name.into_owned(), file.metadata()?.len());
        }
    }
    Ok(layers)
}
