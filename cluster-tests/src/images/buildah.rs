//! Builds images outside the cluster, as a developer's machine or a CI job does.

use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::Result;
use tempfile::TempDir;

use super::Registry;
use crate::programs::run;

/// buildah with an image store of its own.
#[derive(Debug)]
pub struct Buildah {
    store: TempDir,
}

impl Buildah {
    pub fn new() -> Result<Buildah> {
        Ok(Buildah {
            store: tempfile::tempdir()?,
        })
    }

    pub fn command(&self, arguments: &[&str]) -> Command {
        let mut command = Command::new("buildah");
        command
            .arg("--root")
            .arg(self.store.path().join("root"))
            .arg("--runroot")
            .arg(self.store.path().join("run"))
            .args([
                "--storage-driver=overlay",
                "--storage-opt=overlay.skip_mount_home=true",
            ])
            .env("BUILDAH_RUNTIME", "runc")
            .args(arguments);
        command
    }

    /// Builds a directory with `base` in place of its first `FROM`, and writes the image to a
    /// destination such as `docker://REFERENCE` or `oci:DIRECTORY`. Returns the time of the build
    /// alone.
    pub fn publish(&self, context: &Path, base: &str, destination: &str) -> Result<Duration> {
        let began = Instant::now();
        let login = ["--tls-verify=false", &Registry::login_option("--creds")];
        let mut build = self.command(&["build", "--layers", "--format=docker", "--network=host"]);
        run(build
            .args(login)
            .args(["--tag=app", "--from", base])
            .arg(context))?;
        let built = began.elapsed();
        run(self
            .command(&["push"])
            .args(login)
            .args(["localhost/app", destination]))
        .map(|_| built)
    }
}
