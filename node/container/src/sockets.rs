//! The TCP sockets of a running frontend.

use std::{
    collections::BTreeSet,
    fs, io,
    path::{Path, PathBuf},
};

use fleet_model::port::Protocol;

use crate::{
    keeper,
    network::{listeners::Listeners, namespace},
};

/// Returns the ports that other services can reach in the started container of this
/// [directory](crate::Spec::directory).
pub async fn listening_ports(directory: &Path) -> io::Result<BTreeSet<u16>> {
    let all = query(Some(directory.to_owned()), |it| it.list(Protocol::Tcp)).await?;
    let reachable = all.iter().filter(|it| !it.ip().is_loopback());
    Ok(reachable.map(|it| it.port()).collect())
}

/// Runs `list` in the network namespace of a container, or else in that of the node.
async fn query<T: Send + 'static>(
    directory: Option<PathBuf>,
    list: fn(&Listeners) -> io::Result<T>,
) -> io::Result<T> {
    tokio::task::spawn_blocking(move || {
        let run = || list(&Listeners::open()?);
        let Some(directory) = directory else {
            return run();
        };
        let pid = fs::read_to_string(directory.join(keeper::PID_FILE))?;
        namespace::run_in(pid.parse().map_err(io::Error::other)?, run)?
    })
    .await?
}
