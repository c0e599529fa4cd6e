//! Finds `fleetd` and `fleet`, built from the same source tree as the test.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::OnceLock;

use anyhow::{Context as _, Result, anyhow, ensure};

/// The two programs under test.
#[derive(Debug, Clone)]
pub struct Binaries {
    pub fleetd: PathBuf,
    pub fleet: PathBuf,
}

/// Builds the programs once per process, unless `FLEET_BIN_DIR` names a directory with them.
pub fn binaries() -> Result<Binaries> {
    static CACHE: OnceLock<Result<Binaries, String>> = OnceLock::new();
    CACHE
        .get_or_init(|| find().map_err(|e| format!("{e:#}")))
        .clone()
        .map_err(|e| anyhow!(e))
}

/// Returns the path of a cargo example, after `cargo build --examples`.
pub fn example(name: &str) -> Result<PathBuf> {
    Ok(profile_dir()?.join("examples").join(name))
}

/// Returns the root of the source tree that this process was started from. With a shared target
/// directory, it can differ from the tree that was compiled. `cargo test` sets
/// `CARGO_MANIFEST_DIR`, and `./dev` runs in the root.
pub fn source_root() -> PathBuf {
    match std::env::var_os("CARGO_MANIFEST_DIR") {
        Some(package) => Path::new(&package).join(".."),
        None => PathBuf::from("."),
    }
}

fn find() -> Result<Binaries> {
    let dir = match std::env::var_os("FLEET_BIN_DIR") {
        Some(dir) => PathBuf::from(dir),
        None => build()?,
    };
    let paths = Binaries {
        fleetd: dir.join("fleetd"),
        fleet: dir.join("fleet"),
    };
    for program in [&paths.fleetd, &paths.fleet] {
        ensure!(program.is_file(), "{} does not exist", program.display());
    }
    Ok(paths)
}

/// Builds the same packages as `./dev build`. A different set of packages would enable different
/// features and so recompile RocksDB.
fn build() -> Result<PathBuf> {
    let mut cargo = Command::new(std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
    // Removes the variables that `cargo test` sets. The build script of ring watches them, so
    // passing them on would recompile most crates.
    for (name, _) in std::env::vars_os() {
        let text = name.to_string_lossy();
        if text.starts_with("CARGO_PKG_") || text.starts_with("CARGO_MANIFEST_") {
            cargo.env_remove(&name);
        }
    }
    let status = cargo
        .args(["build", "--workspace", "--bins", "--quiet"])
        .current_dir(source_root())
        .status()
        .context("running cargo build")?;
    ensure!(status.success(), "cargo build ended with {status}");
    profile_dir()
}

/// Returns `<target>/debug`. Test programs are in its subdirectory `deps`, and the demo program is
/// directly in it.
fn profile_dir() -> Result<PathBuf> {
    let current_exe = std::env::current_exe().context("finding the running program")?;
    let dir = current_exe
        .parent()
        .context("the program has no parent directory")?;
    if dir.ends_with("deps") {
        Ok(dir.parent().unwrap_or(dir).to_path_buf())
    } else {
        Ok(dir.to_path_buf())
    }
}
