//! The volumes, files and devices that a container gets from the node.
//!
//! Each is first *staged*: mounted in the OCI bundle. This is needed because the OCI runtime opens
//! the source as the container's root user, which cannot enter fleetd's data directory. The runtime
//! then resolves the target within the image. The kernel locks the flags that are set here, so a
//! container cannot make a mount writable.

use std::{
    fs::{self, File, Metadata, Permissions},
    io,
    os::unix::fs::{FileTypeExt as _, MetadataExt as _, PermissionsExt as _, lchown, symlink},
    path::{Path, PathBuf},
};

use fleet_images::{tree, volume};
use libc::{MOUNT_ATTR_NODEV, MOUNT_ATTR_NOSUID, MOUNT_ATTR_RDONLY};
use rustix::{
    fs::{CWD, FileType, Mode, mknodat},
    mount::{MountFlags, OpenTreeFlags, open_tree},
};

use super::{
    mounts::{BUNDLE, attach, id_mapping, mount_new},
    rootfs::Rootfs,
    user::User,
};
use crate::{
    Bind, BindKind, Error, Fill, IDS_PER_CONTAINER, Spec, error::Context as _, spec::Device, sys,
};

/// The directory of the bundle that contains the staged mounts.
const BINDS: &str = "binds";

/// A mount in the bundle, and its path in the container.
pub(super) struct StagedMount {
    pub(super) source: PathBuf,
    pub(super) target: String,
}

pub(super) fn directory() -> PathBuf {
    Path::new(BUNDLE).join(BINDS)
}

/// Mounts all binds and devices in the bundle. In the result, a mount comes after the mounts whose
/// target contains its own target.
pub(super) fn stage(spec: &Spec, user: &User, rootfs: &Rootfs) -> Result<Vec<StagedMount>, Error> {
    let mut staged = Vec::new();
    if spec.binds.is_empty() && spec.devices.is_empty() {
        return Ok(staged);
    }
    // Unlike the bundle, this file system allows devices.
    mount_new("tmpfs", BINDS, MountFlags::NOSUID, "mode=711,size=1m")
        .context("create a directory for mounts")?;
    let idmap = id_mapping(spec)?;
    let mut add_mount = |target: &str| {
        let source = directory().join(staged.len().to_string());
        let target = target.to_owned();
        staged.push(StagedMount {
            source: source.clone(),
            target,
        });
        source
    };
    for bind in &spec.binds {
        fill(bind, spec, user, rootfs).context(format!("fill the volume at {}", bind.target))?;
        chown_to_user(bind, spec, user)
            .and_then(|()| mount(bind, idmap.as_ref(), &add_mount(&bind.target)))
            .context(format!(
                "mount {} at {}",
                bind.source.display(),
                bind.target
            ))?;
    }
    for device in &spec.devices {
        copy_device(device, &add_mount(&device.path))
            .context(format!("add the device {}", device.path))?;
    }
    staged.sort_by_key(|mount| Path::new(&mount.target).components().count());
    Ok(staged)
}

/// Makes the container's user the owner of a directory that is new, or that a process without a
/// container has used. Databases must own their data directory.
fn chown_to_user(bind: &Bind, spec: &Spec, user: &User) -> io::Result<()> {
    // The id that the container's root has in the source. Disk mounts are idmapped, so they store
    // the container's ids. A tmpfs is not, so it stores the host's, which start at `spec.first_id`.
    let first_id = match bind.kind {
        BindKind::Disk => 0,
        BindKind::Memory => spec.first_id,
        BindKind::Host => return Ok(()),
    };
    if bind.read_only {
        return Ok(());
    }
    let must_change = match fs::metadata(&bind.source)?.uid() {
        0 => fs::read_dir(&bind.source)?.next().is_none(),
        owner => !(first_id..first_id + IDS_PER_CONTAINER).contains(&owner),
    };
    if must_change {
        tree::set_owner(&bind.source, first_id + user.uid, first_id + user.gid)?;
    }
    Ok(())
}

fn fill(bind: &Bind, spec: &Spec, user: &User, rootfs: &Rootfs) -> io::Result<()> {
    let inner = |id: u32| id.checked_sub(spec.first_id).unwrap_or(id);
    let as_in_image = |it: &Metadata| (inner(it.uid()), inner(it.gid()));
    let in_image = || rootfs.directory(bind.target.as_ref());
    let writable = |from: Option<PathBuf>| {
        chown_to_user(bind, spec, user)?;
        volume::fill(
            from.as_deref(),
            &bind.source,
            false,
            &|it| match as_in_image(it) {
                (0, _) if user.uid != 0 => (user.uid, user.gid),
                owner => owner,
            },
        )
    };
    match &bind.fill {
        Some(Fill::Directory(from)) => {
            volume::fill(Some(from), &bind.source, true, &|_| (user.uid, user.gid))
        }
        Some(Fill::Image) => volume::fill(in_image().as_deref(), &bind.source, true, &as_in_image),
        Some(Fill::Writable) => writable(in_image()),
        Some(Fill::File(path)) => {
            let (parent, name) = path
                .parent()
                .zip(path.file_name())
                .ok_or(io::ErrorKind::InvalidInput)?;
            let parent = rootfs.create_directory(parent, spec.first_id + user.uid);
            let file = parent.map_err(io::Error::other)?.join(name);
            let old = fs::symlink_metadata(&file).ok();
            writable(old.as_ref().filter(|it| it.is_file()).map(|_| file.clone()))?;
            old.map_or(Ok(()), |_| fs::remove_file(&file))?;
            symlink(Path::new(&bind.target).join(name), &file)?;
            lchown(
                &file,
                Some(spec.first_id + user.uid),
                Some(spec.first_id + user.gid),
            )
        }
        None => Ok(()),
    }
}

fn mount(bind: &Bind, idmap: Option<&File>, at: &Path) -> io::Result<()> {
    let flags = OpenTreeFlags::OPEN_TREE_CLONE
        | OpenTreeFlags::OPEN_TREE_CLOEXEC
        | OpenTreeFlags::AT_RECURSIVE;
    let tree = open_tree(CWD, &bind.source, flags)?;
    let access = if bind.read_only { MOUNT_ATTR_RDONLY } else { 0 };
    let restricted = access | MOUNT_ATTR_NOSUID | MOUNT_ATTR_NODEV;
    match bind.kind {
        BindKind::Disk => sys::set_attributes(&tree, restricted, idmap),
        BindKind::Memory => sys::set_attributes(&tree, restricted, None),
        // File systems such as /proc cannot be idmapped. Their files appear to belong to `nobody`.
        BindKind::Host => sys::set_attributes(&tree, access, idmap)
            .or_else(|_| sys::set_attributes(&tree, access, None)),
    }?;
    match fs::metadata(&bind.source)?.is_dir() {
        true => fs::create_dir(at)?,
        false => drop(File::create(at)?),
    }
    attach(tree, at)
}

/// Creates a device file that every user of the container may open. The node's device file often
/// requires a group, such as `render`, which the container does not have.
fn copy_device(device: &Device, at: &Path) -> io::Result<()> {
    let original = fs::metadata(device.host_path.as_ref().unwrap_or(&device.path))?;
    if !original.file_type().is_char_device() {
        return Err(io::Error::other("it is not a character device"));
    }
    mknodat(
        CWD,
        at,
        FileType::CharacterDevice,
        Mode::empty(),
        original.rdev(),
    )?;
    fs::set_permissions(at, Permissions::from_mode(0o666))
}
