//! Prepares the mounts of a frontend on the node, and describes them to its processes.
//!
//! `worker/mounts/<frontend id>` contains the frontend's scratch directories (`MountSource::Empty`)
//! and the files whose content is in its assignment. A container gets these and its volumes as bind
//! mounts. A plain process has no mount namespace: it gets the paths in environment variables, and
//! its uid and sandbox allow access to them.

use std::{
    fs::{self, Permissions},
    io,
    os::unix::fs::{MetadataExt as _, PermissionsExt as _, chown},
    path::{Path, PathBuf},
    sync::Arc,
};

use fleet_container::{Bind, BindKind, Fill};
use fleet_images::{tree, volume::UNOWNED};
use fleet_model::{
    ids::{FrontendId, VolumeId},
    process::assignment::{Assignment, Mount, MountSource},
    written::kept_file,
};
use fleet_supervisor::{Claim, ProcessSpec, Tmpfs, User};

use super::{
    directories::{failed, make_dir, remove_tree},
    isolation::{Owner, Uids},
};
use crate::{
    error::RuntimeError,
    launch::{Launch, Step},
    nfs,
    volume_store::{Store, claim},
};

#[derive(Clone)]
pub(super) struct Mounts {
    root: PathBuf,
    pub(super) volumes: Arc<Store>,
    pub(super) nfs: nfs::client::Client,
    /// False without root. In-memory directories are then on disk.
    has_tmpfs: bool,
}

/// Returns what the uid of a plain process is reserved for. A frontend with volumes cannot have its
/// own uid, because the files outlive the frontend and other frontends share them. The uid then
/// belongs to its exclusive volume (one that only one frontend may use at a time), or else to its
/// environment.
pub(super) fn uid_owner(assignment: &Assignment) -> Owner {
    match volumes(assignment).max_by_key(|(_, mount)| mount.exclusive) {
        Some((id, mount)) if mount.exclusive => Owner::Volume(id),
        Some(_) => Owner::Environment(format!("{}/{}", assignment.app, assignment.environment)),
        None => Owner::Frontend(assignment.id),
    }
}

fn volumes(assignment: &Assignment) -> impl Iterator<Item = (VolumeId, &Mount)> {
    assignment
        .mounts
        .iter()
        .filter_map(|mount| match mount.source {
            MountSource::Volume(id) => Some((id, mount)),
            _ => None,
        })
}

impl Mounts {
    pub(super) fn new(data_dir: &Path, volumes: PathBuf, has_tmpfs: bool) -> Self {
        Self {
            root: data_dir.join("worker/mounts"),
            nfs: nfs::client::Client::new(volumes.file_name().unwrap_or_default()),
            volumes: Arc::new(Store::new(volumes, data_dir.join("worker/volumes"))),
            has_tmpfs,
        }
    }

    /// Reserves the uids that own volumes. The owner label, a text that is stored with a volume, is
    /// `UID`, or `UID APP/ENVIRONMENT` if the uid belongs to an environment.
    pub(super) fn recover_uids(&self, uids: &mut Uids) {
        for id in self.volumes.list() {
            let owner_label = self.volumes.owner_label(id);
            let (uid, owner) = match owner_label.split_once(' ') {
                Some((uid, environment)) => (uid, Owner::Environment(environment.into())),
                None => (&*owner_label, Owner::Volume(id)),
            };
            if let Ok(uid) = uid.parse() {
                uids.reserve(owner, uid);
            }
        }
    }

    /// Creates the mount sources (the paths on the node) that do not exist yet, and makes `user`,
    /// the user of a plain process, their owner. Returns the directories that this user must be
    /// able to enter. Blocks.
    pub(super) fn create(
        &self,
        assignment: &Assignment,
        user: Option<User>,
        code: &Path,
    ) -> Result<Vec<PathBuf>, RuntimeError> {
        let mut parents = Vec::new();
        for (mount, path) in self.sources(assignment) {
            let parent = path.parent().unwrap_or(&path);
            match &mount.source {
                MountSource::Volume(id) => {
                    drop(self.volumes.open_or_create(*id, mount.size_bytes)?)
                }
                MountSource::Empty { .. } => {
                    make_dir(parent)?;
                    create_empty(&path).map_err(failed("create directory", &path))?;
                }
                MountSource::File(content) => {
                    make_dir(parent)?;
                    create_file(&path, content).map_err(failed("write", &path))?;
                }
                MountSource::Host(_) => {
                    fs::metadata(&path).map_err(failed("use the host path", &path))?;
                    continue;
                }
                MountSource::Nfs { .. } => continue,
                MountSource::Source(source) => {
                    make_dir(parent)?;
                    super::source_files::copy(
                        code,
                        source,
                        &path,
                        &nested(assignment, mount, code),
                    )
                    .map_err(failed("copy", source.as_ref()))?;
                }
            }
            if let Some(user) = user {
                if let MountSource::Volume(id) = mount.source {
                    let owner_label = match uid_owner(assignment) {
                        Owner::Environment(name) => format!("{} {name}", user.uid),
                        _ => user.uid.to_string(),
                    };
                    self.volumes.set_owner_label(id, &owner_label)?;
                }
                chown_to_user(mount, &path, parent, user)
                    .map_err(failed("change the owner of", &path))?;
                parents.push(parent.to_owned());
            }
        }
        Ok(parents)
    }

    /// Returns the mounts of a container.
    pub(super) fn binds(&self, assignment: &Assignment) -> Vec<Bind> {
        let is_seed = |mount: &Mount| {
            matches!(mount.source, MountSource::Source(_))
                && volumes(assignment).any(|(_, it)| it.path == mount.path)
        };
        let (seeds, mounts): (Vec<_>, Vec<_>) =
            self.sources(assignment).partition(|(it, _)| is_seed(it));
        let bind = |(mount, source): (&Mount, PathBuf)| Bind {
            fill: match seeds.iter().find(|(seed, _)| seed.path == mount.path) {
                Some((_, directory)) => Some(Fill::Directory(directory.clone())),
                None if mount.fill => Some(Fill::Image),
                None => kept_file(&mount.path)
                    .map(|it| Fill::File(it.into()))
                    .or(mount.first_files.map(|_| Fill::Writable)),
            },
            source,
            target: mount.path.clone(),
            kind: match mount.source {
                MountSource::Empty { memory: true, .. } => BindKind::Memory,
                MountSource::Host(_) | MountSource::Nfs { .. } => BindKind::Host,
                _ => BindKind::Disk,
            },
            read_only: !is_writable(mount),
        };
        mounts.into_iter().map(bind).collect()
    }

    /// Gives a plain process the paths of its mounts, and access to them.
    pub(super) fn grant_access(&self, assignment: &Assignment, process: &mut ProcessSpec) {
        for (mount, path) in self.sources(assignment) {
            let value = path.to_string_lossy().into_owned();
            process.env.insert(Mount::variable(&mount.path), value);
            if let Some(rules) = &mut process.sandbox.landlock {
                if is_writable(mount) {
                    rules.write.push(path.clone());
                }
                rules.execute.push(path);
            }
        }
    }

    /// Adds the tmpfs directories of a process to its spec, and a claim for each volume. With
    /// claims, the supervisor tracks which processes use a volume. A process does not start while
    /// another has an exclusive claim on its volume.
    pub(super) fn add_claims_and_tmpfs(&self, launch: &Launch, process: &mut ProcessSpec) {
        // The init step runs before the main process, but hooks run at the same time as it, so
        // their claims cannot be exclusive.
        let is_alone = matches!(launch.step, None | Some(Step::Init));
        if launch.assignment.stateful && is_alone {
            let Assignment {
                app,
                environment,
                service,
                ..
            } = &launch.assignment;
            process.claims.push(Claim {
                name: format!("service {service} of {app}/{environment}"),
                exclusive: true,
            });
        }
        for (mount, path) in self.sources(&launch.assignment) {
            match mount.source {
                MountSource::Volume(id) => process.claims.push(Claim {
                    name: claim(id),
                    exclusive: mount.exclusive && is_alone,
                }),
                MountSource::Empty {
                    memory: true,
                    size_limit: size_bytes,
                    ..
                } if self.has_tmpfs => process.tmpfs.push(Tmpfs { path, size_bytes }),
                _ => {}
            }
        }
    }

    /// Unmounts the NFS volumes of a frontend that has no processes left, and removes its scratch
    /// directories and files.
    pub(super) async fn remove(&self, id: FrontendId) -> Result<(), RuntimeError> {
        self.nfs.unmount(id).await?;
        remove_tree(&self.root.join(id.to_string())).await
    }

    /// Returns each mount with its path on the node.
    fn sources<'a>(
        &'a self,
        assignment: &'a Assignment,
    ) -> impl Iterator<Item = (&'a Mount, PathBuf)> {
        let (all, own) = (
            &assignment.mounts,
            self.root.join(assignment.id.to_string()),
        );
        all.iter().enumerate().map(move |(index, mount)| {
            let path = match &mount.source {
                MountSource::Volume(id) => self.volumes.directory(*id),
                MountSource::Host(path) => path.into(), MountSource::Source(_) => own.join(index.to_string()),
                MountSource::Empty { name, .. } => {
                    let is_same = |it: &Mount| matches!(&it.source, MountSource::Empty { name: other, .. } if other == name);
                    own.join(all.iter().position(is_same).unwrap_or(index).to_string())
                }
                // A plain process sees this name, and may derive the format from its extension.
                MountSource::File(_) => {
                    let extension = Path::new(&mount.path).extension().unwrap_or_default();
                    own.join(index.to_string()).with_extension(extension)
                }
                MountSource::Nfs { .. } => self.nfs.mount_point(assignment.id, index),
            };
            (mount, path)
        })
    }
}

fn is_writable(mount: &Mount) -> bool {
    !mount.read_only && !matches!(mount.source, MountSource::File(_))
}

/// Creates a directory that every user may write, because the init step and the main process may
/// run as different users.
fn create_empty(path: &Path) -> io::Result<()> {
    match fs::create_dir(path) {
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => Ok(()),
        created => created.and_then(|()| fs::set_permissions(path, Permissions::from_mode(0o777))),
    }
}

/// Writes a file. If it already has this content, it is not rewritten, because a process may be
/// reading it.
fn create_file(path: &Path, content: &[u8]) -> io::Result<()> {
    if !fs::read(path).is_ok_and(|found| found == content) {
        fs::write(path, content)?;
    }
    let is_script = content.starts_with(b"#!");
    let mode = if is_script { 0o755 } else { 0o644 };
    fs::set_permissions(path, Permissions::from_mode(mode))
}

/// Lets only `user` enter `parent`, and makes `user` the owner of `path` if the mount is writable
/// or `path` has the uid [`UNOWNED`].
fn chown_to_user(mount: &Mount, path: &Path, parent: &Path, user: User) -> io::Result<()> {
    chown(parent, None, Some(user.gid))?;
    fs::set_permissions(parent, Permissions::from_mode(0o710))?;
    let owner = fs::metadata(path)?.uid();
    if owner == UNOWNED || is_writable(mount) && owner != user.uid {
        tree::set_owner(path, user.uid, user.gid)?;
    }
    Ok(())
}

/// Returns the mounts below `parent`, relative to it, and whether each is a directory.
fn nested<'a>(assignment: &'a Assignment, parent: &Mount, code: &Path) -> Vec<(&'a Path, bool)> {
    let entry = |mount: &'a Mount| {
        let is_directory = match &mount.source {
            MountSource::File(_) => false,
            MountSource::Source(path) => code.join(path).is_dir(),
            _ => true,
        };
        Some((
            Path::new(&mount.path).strip_prefix(&parent.path).ok()?,
            is_directory,
        ))
    };
    assignment
        .mounts
        .iter()
        .filter(|it| it.path != parent.path)
        .filter_map(entry)
        .collect()
}
