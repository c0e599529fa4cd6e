//! Finds out whether the node can run containers, by creating one.

use std::{
    fs::{self, File},
    io,
    os::unix::{fs::OpenOptionsExt as _, process::CommandExt as _},
    path::Path,
    process::Command,
};

use fleet_supervisor::disk::create_private_dir;

use crate::{
    Error, IDS_PER_CONTAINER, LOG_PREFIX, Network, Spec,
    error::Context as _,
    keeper::{init, oci_runtime::OciRuntime},
    network,
};

pub(crate) const SUBCOMMAND: &str = "keep-probe";

/// Describes how the node runs containers, or why it cannot. Blocks. `scratch` must be a directory
/// on the file system that stores the image layers.
pub fn probe(fleetd: &Path, scratch: &Path) -> Result<String, String> {
    if !rustix::process::geteuid().is_root() {
        return Err("containers need root: run fleetd as root".into());
    }
    let version = OciRuntime::find().and_then(|runtime| runtime.version());
    let version = version.map_err(|error| error.to_string())?;
    // If the agent was killed during a probe, this directory still exists and is reused.
    let directory = scratch.join(".probe");
    let created = create_container(fleetd, &directory);
    let _ = fs::remove_dir_all(&directory);
    created.map_err(|error| error.to_string())?;
    let init = match init::find() {
        Some(path) => format!("init {}", path.display()),
        None => "no init to reap orphaned processes (apt-get install catatonit)".into(),
    };
    Ok(format!("{version}, user namespaces, seccomp, {init}"))
}

fn create_container(fleetd: &Path, directory: &Path) -> Result<(), Error> {
    write_layer(&directory.join("layers/probe"))
        .context(format!("write to {}", directory.display()))?;
    let spec = Spec {
        directory: directory.join("container"),
        layer_store: directory.join("layers"),
        layers: vec!["probe".into()],
        // The start of the container's range of user and group ids on the host. Any range works,
        // because the container is never started.
        first_id: 16_384 * IDS_PER_CONTAINER,
        argv: vec!["/program".into()],
        hostname: "probe".into(),
        network: Some(Network {
            settings: network::Settings::default(),
            ports: None,
            links: None,
        }),
        ..Spec::default()
    };
    let output = Command::new(fleetd)
        .arg(SUBCOMMAND)
        .env_clear()
        .envs(spec.to_environment()?)
        // Use a separate process group, so that the child survives a signal to the agent's group
        // and can remove the container.
        .process_group(0)
        .output()
        .context(format!("run {}", fleetd.display()))?;
    if output.status.success() {
        return Ok(());
    }
    let stderr = String::from_utf8_lossy(&output.stderr);
    Err(Error::Unsupported(match stderr.lines().last() {
        Some(line) => line.trim_start_matches(LOG_PREFIX).into(),
        None => format!("cannot create a container ({})", output.status),
    }))
}

fn write_layer(layer: &Path) -> io::Result<()> {
    create_private_dir(layer)?;
    File::options()
        .append(true)
        .create(true)
        .mode(0o700)
        .open(layer.join("program"))
        .map(drop)
}
