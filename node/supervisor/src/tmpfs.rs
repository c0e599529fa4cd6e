//! Mounts and unmounts a [`Tmpfs`] for the processes that the supervisor starts. The node's agent,
//! which requests it, cannot do this, because it may be in a different mount namespace from those
//! processes.

use std::{ffi::CString, fs, io, os::unix::fs::MetadataExt as _};

use rustix::mount::{MountFlags, UnmountFlags};

use super::spec::Tmpfs;

pub(super) fn mount(tmpfs: &Tmpfs) -> io::Result<()> {
    if is_mounted(tmpfs)? {
        return Ok(());
    }
    let size = tmpfs.size_bytes.map(|bytes| format!(",size={bytes}"));
    let options = CString::new(format!("mode=777{}", size.unwrap_or_default()))?;
    let flags = MountFlags::NOSUID | MountFlags::NODEV;
    rustix::mount::mount("tmpfs", &tmpfs.path, "tmpfs", flags, options.as_c_str())?;
    Ok(())
}

pub(super) fn unmount(tmpfs: &Tmpfs) {
    if is_mounted(tmpfs).unwrap_or(false)
        && let Err(error) = rustix::mount::unmount(&tmpfs.path, UnmountFlags::DETACH)
    {
        tracing::error!(path = %tmpfs.path.display(), %error, "cannot unmount a tmpfs");
    }
}

fn is_mounted(tmpfs: &Tmpfs) -> io::Result<bool> {
    Ok(fs::metadata(&tmpfs.path)?.dev() != fs::metadata(tmpfs.path.join(".."))?.dev())
}
