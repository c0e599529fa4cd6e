//! The mount namespace of the keeper, and the OCI bundle in it.

use std::{
    collections::BTreeSet,
    ffi::CString,
    fs, io,
    os::{
        fd::OwnedFd,
        unix::fs::{DirBuilderExt as _, chown, symlink},
    },
    path::{Path, PathBuf},
};

use fleet_supervisor::disk::ignore_absent;
use rustix::{
    fs::{CWD, StatVfsMountFlags, statvfs},
    io::Errno,
    mount::{
        MountFlags, MountPropagationFlags, MoveMountFlags, OpenTreeFlags, mount, mount_change,
        move_mount, open_tree,
    },
};

use super::cgroups::{self, CGROUPS};
use crate::{Error, IDS_PER_CONTAINER, Spec, error::Context as _, sys};

/// Empty on the host; each keeper mounts its own tmpfs here. The bundle cannot be in the data
/// directory, because the OCI runtime opens it as the container's root user.
pub(super) const BUNDLE: &str = "/run/fleet-keeper";

pub(super) const ROOTFS: &str = "rootfs";
pub(super) const SYSFS: &str = "sys";

/// A directory in memory with the root file system, the configuration and the OCI runtime's state.
pub(super) struct Bundle {
    /// The host's id for the container's root.
    owner: u32,
}

impl Bundle {
    /// Moves the process to a new mount namespace and mounts the bundle there.
    pub(super) fn mount(spec: &Spec) -> Result<Self, Error> {
        enter_namespace().context("create a mount namespace")?;
        create_writable_layer(spec).context(format!(
            "create the writable layer in {}",
            spec.directory.display()
        ))?;
        mount_layer_store(spec)?;
        mount_overlay(spec)?;
        cgroups::allow_reading(&spec.name)
            .and_then(|()| cgroups::make_read_only())
            .context(format!("use the cgroups in {CGROUPS}"))?;
        if spec.network.is_none() {
            // The container shares the node's network, so sysfs is mounted for it here: a user
            // namespace may mount sysfs only for its own network namespace.
            mount_new("sysfs", SYSFS, MountFlags::empty(), "").context("mount sysfs")?;
        }
        Ok(Self {
            owner: spec.first_id,
        })
    }

    pub(super) fn path(&self, name: &str) -> PathBuf {
        Path::new(BUNDLE).join(name)
    }

    /// Writes a file that is mounted into the container's `/etc`.
    pub(super) fn write_etc(&self, name: &str, text: &str) -> Result<(), Error> {
        let path = self.path(name);
        fs::write(&path, text)
            .and_then(|()| chown(&path, Some(self.owner), Some(self.owner)))
            .context(format!("write /etc/{name}"))
    }
}

/// Enters a new mount namespace and makes the bundle the working directory.
fn enter_namespace() -> io::Result<()> {
    sys::unshare_mounts()?;
    // Unmounts on the host must propagate here, or the keeper would keep those file systems busy.
    mount_change(
        "/",
        MountPropagationFlags::DOWNSTREAM | MountPropagationFlags::REC,
    )?;
    mount_new(
        "tmpfs",
        BUNDLE,
        MountFlags::NOSUID | MountFlags::NODEV,
        "mode=711,size=64m",
    )?;
    std::env::set_current_dir(BUNDLE)
}

pub(super) fn mount_new(
    kind: &str,
    target: &str,
    flags: MountFlags,
    options: &str,
) -> io::Result<()> {
    fs::create_dir_all(target)?;
    Ok(mount(
        kind,
        target,
        kind,
        flags,
        CString::new(options)?.as_c_str(),
    )?)
}

/// Mounts a detached tree from `open_tree`.
pub(super) fn attach(tree: OwnedFd, at: &Path) -> io::Result<()> {
    let flags = MoveMountFlags::MOVE_MOUNT_F_EMPTY_PATH;
    Ok(move_mount(tree, "", CWD, at, flags)?)
}

fn create_writable_layer(spec: &Spec) -> io::Result<()> {
    ignore_absent(fs::remove_dir_all(&spec.directory))?;
    // Mode 0700, because the container can create set-user-id files, which no user of the host may
    // reach.
    fs::DirBuilder::new().mode(0o700).create(&spec.directory)?;
    for name in ["upper", "work"] {
        let path = spec.directory.join(name);
        fs::create_dir(&path)?;
        chown(&path, Some(spec.first_id), Some(spec.first_id))?;
        symlink(path, name)?;
    }
    Ok(())
}

/// Returns a user namespace like the container's, for idmapped mounts. Returns `None` for a
/// privileged container, which has no user namespace.
pub(super) fn id_mapping(spec: &Spec) -> Result<Option<fs::File>, Error> {
    let idmap = (!spec.privileged).then(|| sys::user_namespace(spec.first_id, IDS_PER_CONTAINER));
    idmap.transpose().map_err(|cause| {
        Error::Unsupported(format!(
            "cannot create a user namespace: {cause}; check the sysctl user.max_user_namespaces"
        ))
    })
}

/// Mounts the directory of all unpacked image layers read-only at `layers`.
fn mount_layer_store(spec: &Spec) -> Result<(), Error> {
    let idmap = id_mapping(spec)?;
    let mount = || {
        let flags = OpenTreeFlags::OPEN_TREE_CLONE | OpenTreeFlags::OPEN_TREE_CLOEXEC;
        let store = open_tree(CWD, &spec.layer_store, flags)?;
        sys::set_read_only(&store, idmap.as_ref())?;
        fs::create_dir("layers")?;
        attach(store, "layers".as_ref())
    };
    mount().map_err(|cause| overlay_error(spec, cause))
}

fn mount_overlay(spec: &Spec) -> Result<(), Error> {
    let options = link_layers(spec)?;
    mount_new("overlay", ROOTFS, MountFlags::NODEV, &options)
        .map_err(|cause| overlay_error(spec, cause))?;
    // overlayfs falls back to a read-only mount if it cannot write to its work directory.
    if statvfs(ROOTFS).is_ok_and(|root| root.f_flag.contains(StatVfsMountFlags::RDONLY)) {
        return Err(io::Error::other("the disk is full or read-only"))
            .context(format!("write to {}", spec.directory.display()));
    }
    Ok(())
}

/// Returns the mount options of the overlay. They must fit in one memory page, so they refer to the
/// layers through short symbolic links.
fn link_layers(spec: &Spec) -> Result<String, Error> {
    // overlayfs refuses a repeated layer, so only the topmost occurrence is kept. It hides the
    // lower ones completely.
    let mut unique_layers = BTreeSet::new();
    let mut links = Vec::new();
    for layer in spec
        .layers
        .iter()
        .rev()
        .filter(|layer| unique_layers.insert(*layer))
    {
        let link = links.len().to_string();
        symlink(Path::new("layers").join(layer), &link)
            .and_then(|()| fs::metadata(&link))
            .context(format!("open layer {}", layer.display()))?;
        links.push(link);
    }
    // The writable layer is never mounted a second time, so it needs no sync. Without `volatile`,
    // the end of each container would sync the whole file system of the data directory.
    Ok(format!(
        "lowerdir={},upperdir=upper,workdir=work,index=off,metacopy=off,volatile",
        links.join(":")
    ))
}

fn overlay_error(spec: &Spec, cause: io::Error) -> Error {
    match Errno::from_io_error(&cause) {
        Some(Errno::INVAL | Errno::NOSYS | Errno::NODEV | Errno::OPNOTSUPP) => {
            Error::Unsupported(format!(
                "overlayfs with idmapped layers is not available for {}: {cause}; containers need \
             Linux 5.19 or later and a data directory on ext4, XFS or Btrfs",
                spec.layer_store.display()
            ))
        }
        _ => Error::Io {
            action: "mount the image's layers".into(),
            cause,
        },
    }
}
