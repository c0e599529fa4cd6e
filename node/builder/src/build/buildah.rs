//! Builds with buildah.

mod adapt;
mod export;
mod registries;
mod stages;
mod storage;

use std::fmt;
use std::path::Path;

use rustix::process::{Resource, getrlimit};

use super::inputs::{IGNORE_FILE, Inputs, LOGINS_FILE};
use super::{mounts, process};
use crate::cache::Cache;
use crate::error::{Error, WithPath as _};
use crate::{BuiltImage, log, pull, sha256};
pub(super) use adapt::adapt;
pub(super) use stages::warn_of_base_volumes;
use storage::Storage;

const MIN_VERSION: Version = Version(1, 28, 0);

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Version(u32, u32, u32);

impl fmt::Display for Version {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "buildah {}.{}.{}", self.0, self.1, self.2)
    }
}

/// The installed version, or why buildah cannot be used.
pub(super) fn version() -> Result<Version, String> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    for (program, packages) in [
        ("buildah", "buildah runc"),
        ("runc", "runc"),
        ("unshare", "util-linux"),
    ] {
        if !std::env::split_paths(&path).any(|directory| directory.join(program).is_file()) {
            return Err(format!(
                "{program} is not installed; run `apt-get install {packages}` or `dnf install {packages}`"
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

pub(super) fn build(inputs: &Inputs, cache: &Cache) -> Result<BuiltImage, Error> {
    mounts::make_cgroups_read_only()?;
    // buildah keeps a database of blobs here, regardless of `--root`.
    mounts::tmpfs(Path::new("/var/lib/containers/cache"))?;
    inputs.add_file(registries::FILE, &registries::configuration(inputs))?;
    // The cache key is `app/service`.
    let key = &inputs.spec.cache_key;
    let app = key.split('/').next().unwrap_or(key);
    let storage = Storage::open(inputs, cache.entry("build", app)?)?;
    let service_hash = format!("{:.16}", sha256(key));
    let tag = format!("localhost/fleet-build:{service_hash}");
    let images = match run_steps(inputs, &storage, &tag) {
        Ok(images) => images,
        Err(error) => {
            // If this cleanup fails, the next build repeats it.
            let _ = storage.recover();
            return Err(error);
        }
    };
    match export::export(inputs, &storage, &tag) {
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

/// Returns the abbreviated ids of the images that the steps created or reused.
fn run_steps(inputs: &Inputs, storage: &Storage, tag: &str) -> Result<Vec<String>, Error> {
    // Docker's image format is used, because the OCI format has no HEALTHCHECK and no SHELL.
    let mut command = storage.command(&["build", "--layers", "--force-rm", "--format=docker"]);
    // With `rootless`, runc accepts that it cannot create cgroups.
    command.args([
        "--isolation=oci",
        "--runtime=runc",
        "--runtime-flag=rootless=true",
    ]);
    command.arg(format!(
        "--runtime-flag=root={}/runc",
        inputs.directory.display()
    ));
    command.arg("--cap-drop=CAP_MKNOD,CAP_NET_RAW");
    if let Some(files) = getrlimit(Resource::Nofile).maximum {
        command.arg(format!("--ulimit=nofile={0}:{0}", files.min(1 << 20)));
    }
    command
        .arg("--authfile")
        .arg(inputs.directory.join(LOGINS_FILE));
    command
        .arg("--ignorefile")
        .arg(inputs.directory.join(IGNORE_FILE));
    command.arg(if inputs.spec.no_cache {
        "--pull=always"
    } else {
        "--pull=missing"
    });
    // buildah would skip a stage as unused if `FROM` refers to it through a variable.
    if stages::has_variable_base(&inputs.text) {
        command.arg("--skip-unused-stages=false");
    }
    // For old versions of buildah, `adapt` rewrites the targets of `RUN --mount` to go through a
    // link to `/`, so that buildah does not delete them after the step. Provide that link.
    if inputs.text.contains(adapt::ROOT_LINK_DIR) {
        let links = inputs.directory.join("links");
        std::fs::create_dir(&links).with_path(&links)?;
        std::os::unix::fs::symlink("/", links.join("root")).with_path(&links)?;
        command.arg(format!(
            "--volume={}:{}:ro",
            links.display(),
            adapt::ROOT_LINK_DIR
        ));
    }
    inputs.add_arguments(&mut command, tag);

    let mut images = Vec::new();
    let mut pulling = None;
    let outcome = process::stream("buildah", command, inputs, |line| {
        if let Some(image) = line.strip_prefix("Trying to pull ") {
            pulling = image.strip_suffix("...").map(str::to_owned);
        } else if line.starts_with("Writing manifest") {
            pulling = None;
        } else if let Some(id) = line
            .strip_prefix("--> ")
            .filter(|id| matches!(id.len(), 11 | 12))
        {
            images.push(id.to_owned());
        }
    });
    if let (Err(Error::Program { .. }), Some(image)) = (&outcome, pulling) {
        // The build failed while pulling an image. Repeat the registry request, which yields a
        // specific error without parsing buildah's message.
        pull::check(inputs.job, &image)?;
    }
    outcome.map(|()| images)
}
