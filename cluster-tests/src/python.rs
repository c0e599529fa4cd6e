//! Python virtual environments with extra packages, cached between runs.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Stdio;

use anyhow::{Context as _, Result, ensure};
use tokio::process::Command;

use crate::programs::cache_dir;

/// A virtual environment for a set of packages.
#[derive(Clone, Copy, Debug)]
pub struct Environment {
    pub name: &'static str,
    /// The names of the packages on PyPI.
    pub packages: &'static [&'static str],
    /// Comma-separated modules that are imported to test the environment.
    pub modules: &'static str,
}

/// gRPC with server reflection.
pub const GRPC: Environment = Environment {
    name: "python-grpc",
    packages: &["grpcio", "grpcio-reflection"],
    modules: "grpc, grpc_reflection",
};

/// The packages that docs/reference/api.md installs, and server reflection.
pub const API_CLIENT: Environment = Environment {
    name: "python-api-client",
    packages: &[
        "grpcio",
        "grpcio-status",
        "grpcio-tools",
        "grpcio-reflection",
    ],
    modules: "grpc, grpc_status, grpc_tools, grpc_reflection",
};

/// A WebSocket client.
pub const WEBSOCKETS: Environment = Environment {
    name: "python-websockets",
    packages: &["websockets"],
    modules: "websockets.sync.client",
};

impl Environment {
    /// Returns the interpreter. The first call creates the environment and downloads the packages.
    pub async fn python(&self) -> Result<PathBuf> {
        let dir = cache_dir()?.join(self.name);
        let python = dir.join("bin/python");
        // Otherwise a concurrent test would clear the environment while it is being created.
        fs::create_dir_all(cache_dir()?)?;
        let lock = File::create(dir.with_extension("lock"))?;
        lock.lock()?;
        if self.works(&python).await {
            return Ok(python);
        }
        run(Command::new("/usr/bin/python3")
            .args(["-m", "venv", "--clear"])
            .arg(&dir))
        .await?;
        let install = ["-m", "pip", "install", "--quiet"];
        run(Command::new(&python).args(install).args(self.packages)).await?;
        ensure!(
            self.works(&python).await,
            "{} were installed and cannot be imported",
            self.packages.join(", ")
        );
        Ok(python)
    }

    async fn works(&self, python: &Path) -> bool {
        let probe = Command::new(python)
            .args(["-c", &format!("import {}", self.modules)])
            .output()
            .await;
        probe.is_ok_and(|output| output.status.success())
    }
}

async fn run(command: &mut Command) -> Result<()> {
    let output = command.stdin(Stdio::null()).output().await?;
    let errors = String::from_utf8_lossy(&output.stderr);
    ensure!(
        output.status.success(),
        "{command:?} ended with {}: {errors}",
        output.status
    );
    Ok(())
}

/// Returns the package directory of a virtual environment.
pub fn packages(python: &Path) -> Result<PathBuf> {
    let root = python.parent().and_then(Path::parent).context("no root")?;
    let lib = fs::read_dir(root.join("lib"))?;
    let version = lib
        .into_iter()
        .next()
        .context("the virtual environment has no Python directory")??;
    Ok(version.path().join("site-packages"))
}

/// Copies a directory. Python regenerates the bytecode.
pub fn copy_without_bytecode(from: &Path, to: &Path) -> Result<()> {
    fs::create_dir_all(to)?;
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        let target = to.join(entry.file_name());
        if entry.file_name() == "__pycache__" {
            continue;
        }
        match entry.file_type()?.is_dir() {
            true => copy_without_bytecode(&entry.path(), &target)?,
            false => drop(fs::copy(entry.path(), target)?),
        }
    }
    Ok(())
}
