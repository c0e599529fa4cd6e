//! Builds with buildah.

mod bases;
mod export;
mod registries;
mod resolve;
mod script;
mod steps;
mod storage;

use std::fmt;
use std::fs::{self, Permissions};
use std::os::unix::fs::{PermissionsExt as _, symlink};
use std::path::Path;
use std::process::Command;

use super::inputs::Inputs;
use super::sandbox::Sandbox;
use super::{context, mounts, process};
use crate::cache::{self, Cache};
use crate::error::{Error, WithPath as _};
use crate::{Record, log, sha256};
use resolve::Environment;
use storage::Storage;

const MIN_VERSION: Version = Version(1, 28, 0);
/// Earlier versions delete each mount target after the step, including the image's files in it.
/// They do not delete a target whose path goes through the link in [`script::FILES_DIR`].
const KEEPS_MOUNT_TARGETS_SINCE: Version = Version(1, 31, 0);

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Version(u32, u32, u32);

impl fmt::Display for Version {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "buildah {}.{}.{}", self.0, self.1, self.2)
    }
}

fn is_installed(program: &str) -> bool {
    let path = std::env::var_os("PATH").unwrap_or_default();
    std::env::split_paths(&path).any(|directory| directory.join(program).is_file())
}

/// The OCI runtime, and the option with which it does not need to create cgroups.
fn runtime() -> Option<(&'static str, &'static str)> {
    if is_installed("runc") {
        return Some(("runc", "rootless=true"));
    }
    // crun refuses hybrid cgroups.
    let is_unified = Path::new("/sys/fs/cgroup/cgroup.controllers").exists();
    (is_unified && is_installed("crun")).then_some(("crun", "cgroup-manager=disabled"))
}

/// The installed version, or why buildah cannot be used.
pub(super) fn version() -> Result<Version, String> {
    for (program, is_present, packages) in [
        ("buildah", is_installed("buildah"), "buildah"),
        ("runc", runtime().is_some(), "runc"),
        ("unshare", is_installed("unshare"), "util-linux"),
        ("nsenter", is_installed("nsenter"), "util-linux"),
    ] {
        if !is_present {
            let fedora = packages.replace("runc", "crun");
            return Err(format!(
                "{program} is not installed; run `apt-get install {packages}` or `dnf install {fedora}`"
            ));
        }
    }
    let line = process::probe("buildah", &["--version"]).unwrap_or_default();
    let numbers = line
        .split([' ', '.', '-', '+'])
        .filter_map(|word| word.parse().ok());
    let [major, minor, patch, ..] = numbers.collect::<Vec<_>>()[..] else {
        return Err("`buildah --version` failed; reinstall buildah".to_owned());
    };
    match Version(major, minor, patch) {
        version if version < MIN_VERSION => Err(format!(
            "{version} is too old; install {MIN_VERSION} or later"
        )),
        version => Ok(version),
    }
}

pub(super) fn try_out(scratch: &Path) -> Result<(), String> {
    let mut command = Command::new("buildah");
    command.arg("--root").arg(scratch.join("root"));
    command.arg("--runroot").arg(scratch.join("run"));
    command.args(["--storage-driver=vfs", "from", "scratch"]);
    let outcome = process::capture("buildah", command);
    // The next check overwrites what remains.
    let _ = cache::remove(scratch);
    outcome.map(drop).map_err(|error| error.to_string())
}

pub(super) fn build(
    inputs: &Inputs,
    sandbox: &Sandbox,
    cache: &Cache,
    version: Version,
) -> Result<Record, Error> {
    mounts::make_cgroups_read_only()?;
    inputs.add_file(registries::FILE, &registries::configuration(inputs))?;
    inputs.add_file(storage::CERTIFICATES_FILE, &certificates())?;
    sandbox.own_tree(&inputs.directory)?;
    let entry = cache.entry("build", inputs.spec.cache())?;
    let path = inputs.job.cache.join(entry.file_name().unwrap_or_default());
    let storage = Storage::open(inputs, sandbox, cache, path)?;
    let service_hash = format!("{:.16}", sha256(&inputs.spec.cache_key));
    let tag = format!("localhost/fleet-build:{service_hash}");
    let (config, images) = match run_steps(inputs, &storage, version, &tag) {
        Ok(built) => built,
        Err(error) => {
            // If this cleanup fails, the next build repeats it.
            let _ = storage.recover();
            return Err(error);
        }
    };
    match export::export(inputs, &storage, &tag, &config) {
        // If buildah cannot export the image that it has just built, its storage is taken to be
        // damaged.
        Err(error @ Error::Program { .. }) => {
            storage.discard()?;
            Err(Error::DamagedCache(Box::new(error)))
        }
        outcome => {
            if let Err(error) = storage.finish(&service_hash, &images) {
                log(format_args!(
                    "warning: cannot prune the build cache: {error}"
                ));
            }
            outcome
        }
    }
}

/// The content of `SSL_CERT_FILE`, which the build's root may be unable to read.
fn certificates() -> String {
    let file = std::env::var_os("SSL_CERT_FILE").unwrap_or_default();
    fs::read_to_string(file).unwrap_or_default()
}

/// Returns the `config` object of the image, and the abbreviated ids of the images that the steps
/// created or reused.
fn run_steps(
    inputs: &Inputs,
    storage: &Storage,
    version: Version,
    tag: &str,
) -> Result<(serde_json::Value, Vec<String>), Error> {
    let output = &inputs.job.output;
    let context = context::filtered(inputs.spec, output.join("context"))?;
    let files = output.join("files");
    fs::create_dir_all(files.join("empty"))
        .and_then(|()| fs::set_permissions(&files, Permissions::from_mode(0o755)))
        .and_then(|()| symlink("/", files.join("root")))
        .with_path(&files)?;
    let environment = Environment {
        spec: inputs.spec,
        version,
        context: &context,
        files: &files,
        load: &|name| bases::load(inputs, storage, name),
    };
    let script = resolve::resolve(&environment, &inputs.text)?;
    let mut command = storage.command(&["build", "--tag", tag]);
    steps::add_options(&mut command, inputs, &environment, &script)?;
    if script.may_use_network() {
        storage.sandbox.connect(inputs)?;
        steps::warn_of_loopback_proxies(inputs);
    }
    storage.sandbox.own_tree(output)?;
    let images = steps::run(command, inputs, &script)?;
    Ok((script.config, images))
}
