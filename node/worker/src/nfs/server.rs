//! Exports the shared volumes of this node to the workers of the cluster.
//!
//! The exports are a file in `/etc/exports.d`, so they survive a restart of the NFS server or of
//! the machine even if `fleetd` does not run.

use std::{
    fs, io,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use fleet_local::config::{Identity, write_atomic};
use fleet_model::ids::VolumeId;
use tokio::{sync::watch, time::timeout};

use super::{client, program::EXPORTFS};
use crate::{error::blocking, volume_store::Store};

const DIRECTORY: &str = "/etc/exports.d";

/// Each frontend has different uids, so the server maps all of them to one user. That user is root,
/// which can also change the files that were created before the volume was exported. `secure`
/// requires a source port below 1024, which apps cannot use.
const OPTIONS: &str = "rw,sync,secure,no_subtree_check,all_squash,anonuid=0,anongid=0";

const RETRY: Duration = Duration::from_secs(5);

/// The volumes that the leader wants this node to export, and the hosts that may mount them.
#[derive(Clone, Default)]
pub(crate) struct Exports {
    pub(crate) volumes: Vec<u64>,
    pub(crate) clients: Vec<String>,
}

/// The volumes that clients may be able to reach. It is `None` while that is unknown.
pub(crate) type Exported = watch::Receiver<Option<Vec<u64>>>;

/// Checks whether this node can serve NFS ([`fleet_model::data::volume::NFS_SERVER_CAPABILITY`]). If so,
/// returns the canonical path of `volumes`, the directory of all volumes. If not, returns why.
pub(crate) fn detect(volumes: &Path) -> Result<String, String> {
    EXPORTFS.find()?;
    client::detect()?;
    let read = |name| fs::read_to_string(Path::new("/proc/fs/nfsd").join(name)).unwrap_or_default();
    if matches!(read("threads").trim(), "" | "0") {
        return Err("the NFS server is not running; start nfs-server.service".to_owned());
    }
    if !read("versions").contains("+4") {
        return Err("the NFS server does not offer version 4".to_owned());
    }
    // Clients must name the path without symbolic links. `volumes` may not exist yet, so resolve
    // its nearest existing ancestor.
    let mut ancestors = volumes.ancestors();
    let real = ancestors.find_map(|dir| {
        let rest = volumes.strip_prefix(dir).ok()?;
        Some(dir.canonicalize().ok()?.join(rest).components().collect())
    });
    let real: PathBuf = real.unwrap_or_default();
    let text = real.into_os_string().into_string();
    text.map_err(|_| "the path of the data directory is not UTF-8".to_owned())
}

/// Applies each [`Exports`] from the leader until the sender is dropped. The existing exports stay
/// unchanged until the first one arrives.
pub(crate) async fn serve(
    store: Arc<Store>,
    file: PathBuf,
    mut orders: watch::Receiver<Exports>,
    exported: watch::Sender<Option<Vec<u64>>>,
) {
    exported.send_replace((!file.exists()).then(Vec::new));
    let mut must_retry = false;
    loop {
        match timeout(RETRY, orders.changed()).await {
            Ok(Err(_closed)) => return,
            Err(_elapsed) if !must_retry => continue,
            _ => {}
        }
        let (exports, store) = (orders.borrow_and_update().clone(), store.clone());
        let volumes = exports.volumes.clone();
        // Until the installation has succeeded, both the old and the new exports may be active.
        exported.send_modify(|exported| {
            if let Some(exported) = exported {
                exported.retain(|id| !volumes.contains(id));
                exported.extend(&volumes);
            }
        });
        let (text, is_complete) = blocking(move || exports_table(&store, &exports)).await;
        let result = install(&file, text).await;
        match &result {
            Ok(()) => drop(exported.send_replace(Some(volumes))),
            Err(error) => tracing::warn!(%error, "cannot update the NFS exports"),
        }
        must_retry = result.is_err() || !is_complete;
    }
}

/// Removes all exports of a node that leaves its cluster.
pub async fn remove_exports(node: &Identity) {
    if let Err(error) = install(&exports_file(node), String::new()).await {
        tracing::warn!(%error, "cannot remove the NFS exports");
    }
}

/// Returns the lines of exports(5), and whether they include all volumes. Creates the directories
/// of new volumes, because the first process that mounts one may run on another node.
fn exports_table(store: &Store, exports: &Exports) -> (String, bool) {
    let (mut text, mut is_complete) = (String::new(), true);
    for id in &exports.volumes {
        match store.open_or_create(VolumeId(*id), None) {
            Ok(directory) => text += &lines(&directory, &exports.clients),
            Err(error) => {
                tracing::warn!(volume = id, %error, "cannot export a volume");
                is_complete = false;
            }
        }
    }
    (text, is_complete)
}

/// Returns one line of exports(5) per client. Omits a client that is not a plain host name or
/// address, because it could match other hosts.
fn lines(directory: &Path, clients: &[String]) -> String {
    let escape = |byte: &u8| match byte.is_ascii_alphanumeric() || b"/-_.".contains(byte) {
        true => char::from(*byte).to_string(),
        false => format!("\\{byte:03o}"),
    };
    let bytes = directory.as_os_str().as_encoded_bytes();
    let path: String = bytes.iter().map(escape).collect();
    let is_plain = |host: &&String| {
        let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b".:-_".contains(&byte);
        !host.is_empty() && !host.starts_with('-') && host.bytes().all(is_allowed)
    };
    let hosts = clients.iter().filter(is_plain);
    hosts
        .map(|host| format!("{path} {host}({OPTIONS})\n"))
        .collect()
}

/// Whether the NFS server of this machine exports volumes of this cluster and nothing else. Other
/// exports may have clients that are no nodes.
pub(crate) fn is_only_exporter(node: &Identity) -> bool {
    let active = || fs::read_to_string("/var/lib/nfs/etab").unwrap_or_default();
    exports_file(node).exists() && active().lines().all(|it| it.contains(&node.cluster_id))
}

/// Returns the file for the exports of a node. A machine can run several nodes.
pub(crate) fn exports_file(node: &Identity) -> PathBuf {
    let name = format!("fleet-{}-{}.exports", node.cluster_id, node.node_id);
    Path::new(DIRECTORY).join(name)
}

async fn install(path: &Path, text: String) -> Result<(), String> {
    if text.is_empty() && !path.exists() {
        return Ok(());
    }
    // An empty file stays until exportfs has succeeded, so that a failure is retried.
    let is_empty = text.is_empty();
    let file = path.to_owned();
    let write = move || {
        fs::create_dir_all(DIRECTORY).and_then(|()| write_atomic(&file, text.as_bytes(), 0o644))
    };
    let failed = |error: io::Error| format!("{}: {error}", path.display());
    blocking(write).await.map_err(failed)?;
    let warnings = EXPORTFS.run(&["-r".as_ref()]).await?;
    if !warnings.is_empty() {
        tracing::warn!(warnings, "exportfs reported problems");
    }
    match is_empty {
        true => fs::remove_file(path).map_err(failed),
        false => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_path_is_escaped_and_only_single_hosts_are_clients() {
        let clients = [
            "10.0.0.1",
            "*",
            "",
            "10.0.0.0/8",
            "a(rw) b",
            "-rw",
            "fd00::1",
        ];
        let path = r"/my\040disk\043/7";
        assert_eq!(
            lines(Path::new("/my disk#/7"), &clients.map(str::to_owned)),
            format!("{path} 10.0.0.1({OPTIONS})\n{path} fd00::1({OPTIONS})\n")
        );
    }
}
