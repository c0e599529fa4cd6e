//! Creates the directories of a frontend, and makes them and its code reachable for its user.

use std::{
    fs, io,
    os::unix::fs::{MetadataExt as _, PermissionsExt as _},
    path::{Path, PathBuf},
};

use fleet_model::ids::FrontendId;
use fleet_supervisor::{
    ProcessId, User,
    disk::{create_private_dir, ignore_absent},
};

use crate::error::RuntimeError;

/// Lets the group and others traverse a directory, but not list it.
const TRAVERSE: u32 = 0o011;

/// The directories that a frontend or a build owns.
pub(super) struct PrivateDirs {
    /// Its `HOME`; kept until the frontend is removed.
    pub(super) data: PathBuf,
    /// Its `TMPDIR`.
    pub(super) tmp: PathBuf,
}

pub(super) struct Directories {
    data_dir: PathBuf,
    frontends: PathBuf,
}

impl Directories {
    pub(super) fn new(data_dir: PathBuf) -> Self {
        let frontends = data_dir.join("worker").join("frontends");
        Self {
            data_dir,
            frontends,
        }
    }

    /// Creates the directories of a frontend for `user`, and lets that user reach them and the
    /// directory `code`. With `None`, the frontend runs as fleetd's user.
    pub(super) fn make(
        &self,
        id: FrontendId,
        user: Option<User>,
        code: &Path,
    ) -> Result<PrivateDirs, RuntimeError> {
        let private = self.make_in(&self.frontends.join(id.to_string()), user)?;
        if let Some(user) = user {
            self.allow_traversal(code, user)?;
        }
        Ok(private)
    }

    /// Like [`make`](Self::make), in `parent`. fleetd remains the owner of `parent`. Otherwise the
    /// user could replace a directory with a symlink, and the next call would change the owner of
    /// the link's target.
    pub(super) fn make_in(
        &self,
        parent: &Path,
        user: Option<User>,
    ) -> Result<PrivateDirs, RuntimeError> {
        let private = PrivateDirs {
            data: parent.join("data"),
            tmp: parent.join("tmp"),
        };
        make_dir(parent)?;
        if let Some(user) = user {
            reclaim(parent)?;
            self.allow_traversal(parent, user)?;
        }
        for dir in [&private.data, &private.tmp] {
            make_dir(dir)?;
            let metadata = fs::symlink_metadata(dir).map_err(failed("inspect", dir))?;
            if !metadata.is_dir() {
                return Err(failed("use", dir)(io::ErrorKind::NotADirectory.into()));
            }
            if let Some(User { uid, gid }) = user {
                std::os::unix::fs::lchown(dir, Some(uid), Some(gid))
                    .map_err(failed("change the owner of", dir))?;
            }
        }
        Ok(private)
    }

    /// Returns the directory in which the supervisor writes the log of a process.
    pub(super) fn log(&self, process: &ProcessId) -> PathBuf {
        self.data_dir.join("logs").join(process.as_str())
    }

    /// The uid that owns a frontend's directories, unless it is the uid of fleetd.
    pub(super) fn user(&self, id: FrontendId) -> Option<u32> {
        let home = self.frontends.join(id.to_string()).join("data");
        let uid = fs::symlink_metadata(home).ok()?.uid();
        (uid != rustix::process::geteuid().as_raw()).then_some(uid)
    }

    pub(super) async fn remove(&self, id: FrontendId) -> Result<(), RuntimeError> {
        remove_tree(&self.frontends.join(id.to_string())).await
    }

    /// Checks that `user` can enter every directory down to `path`. Where the permission is
    /// missing, adds it to the data directory and those inside it, and fails for any other.
    pub(super) fn allow_traversal(&self, path: &Path, user: User) -> Result<(), RuntimeError> {
        let mut dirs: Vec<&Path> = path.ancestors().collect();
        dirs.reverse();
        for dir in dirs {
            let found = fs::metadata(dir).map_err(failed("inspect", dir))?;
            let mode = found.mode();
            let execute_bit = match (found.uid() == user.uid, found.gid() == user.gid) {
                (true, _) => mode & 0o100,
                (_, true) => mode & 0o010,
                _ => mode & 0o001,
            };
            if execute_bit != 0 {
                continue;
            }
            if !dir.starts_with(&self.data_dir) {
                return Err(RuntimeError::Permanent(format!(
                    "frontends run as uid {} and cannot enter {} (mode {:o}), above the data directory {}; \
                     run chmod o+x on it or move the data directory",
                    user.uid,
                    dir.display(),
                    mode & 0o7777,
                    self.data_dir.display()
                )));
            }
            let mode = fs::Permissions::from_mode(mode & 0o7777 | TRAVERSE);
            fs::set_permissions(dir, mode).map_err(failed("grant frontends access to", dir))?;
        }
        Ok(())
    }
}

/// Removes a directory tree. Asynchronous, because a frontend may have written any number of files.
pub(super) async fn remove_tree(dir: &Path) -> Result<(), RuntimeError> {
    ignore_absent(tokio::fs::remove_dir_all(dir).await).map_err(failed("remove directory", dir))
}

pub(super) fn make_dir(dir: &Path) -> Result<(), RuntimeError> {
    create_private_dir(dir).map_err(failed("create directory", dir))
}

/// Makes fleetd the owner of a directory and lets others only traverse it. Earlier versions gave it
/// to the frontend's user.
fn reclaim(dir: &Path) -> Result<(), RuntimeError> {
    let (uid, gid) = (rustix::process::geteuid(), rustix::process::getegid());
    std::os::unix::fs::lchown(dir, Some(uid.as_raw()), Some(gid.as_raw()))
        .map_err(failed("change the owner of", dir))?;
    fs::set_permissions(dir, fs::Permissions::from_mode(0o700 | TRAVERSE))
        .map_err(failed("restrict access to", dir))
}

/// Returns whether any process on the machine runs as `uid`.
pub(super) fn is_uid_in_use(uid: u32) -> io::Result<bool> {
    let runs_as_uid = |entry: fs::DirEntry| {
        let name = entry.file_name();
        let is_process = name
            .as_encoded_bytes()
            .first()
            .is_some_and(u8::is_ascii_digit);
        is_process && entry.metadata().is_ok_and(|metadata| metadata.uid() == uid)
    };
    Ok(fs::read_dir("/proc")?.flatten().any(runs_as_uid))
}

/// Removes the entries of `dir` that `uid` owns, unless a process still has that uid, such as one of another
/// cluster on this machine. Tolerates concurrent changes.
pub(super) fn remove_owned(
    dir: &Path,
    uid: u32,
    is_in_use: fn(u32) -> io::Result<bool>,
) -> io::Result<()> {
    let mut owned = fs::read_dir(dir)?.collect::<io::Result<Vec<_>>>()?;
    // This does not follow links.
    owned.retain(|entry| entry.metadata().is_ok_and(|it| it.uid() == uid));
    // The second check reads all processes of the machine.
    if owned.is_empty() || is_in_use(uid)? {
        return Ok(());
    }
    for entry in owned {
        ignore_absent(match entry.file_type()?.is_dir() {
            true => fs::remove_dir_all(entry.path()),
            false => fs::remove_file(entry.path()),
        })?;
    }
    Ok(())
}

pub(super) fn failed(
    action: &'static str,
    path: &Path,
) -> impl FnOnce(io::Error) -> RuntimeError + use<> {
    let path = path.to_owned();
    move |source| RuntimeError::Files {
        action,
        path,
        source,
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    const USER: User = User {
        uid: 700_001,
        gid: 700_001,
    };

    #[test]
    fn traversal_is_granted_inside_the_data_directory_and_reported_outside() {
        let outside = tempfile::tempdir().unwrap();
        let data_dir = outside.path().join("node");
        let code = data_dir.join("worker/code");
        fs::create_dir_all(&code).unwrap();
        fs::set_permissions(&data_dir, fs::Permissions::from_mode(0o700)).unwrap();
        let directories = Directories::new(data_dir.clone());

        fs::set_permissions(outside.path(), fs::Permissions::from_mode(0o700)).unwrap();
        let error = directories
            .allow_traversal(&code, USER)
            .unwrap_err()
            .to_string();
        assert!(
            error.contains(&format!(
                "cannot enter {} (mode 700)",
                outside.path().display()
            )),
            "{error}"
        );

        fs::set_permissions(outside.path(), fs::Permissions::from_mode(0o711)).unwrap();
        directories.allow_traversal(&code, USER).unwrap();
        assert_eq!(fs::metadata(&data_dir).unwrap().mode() & 0o777, 0o711);
    }

    #[test]
    fn fleetd_owns_the_parent_and_a_symlink_is_rejected() {
        let outside = tempfile::tempdir().unwrap();
        fs::set_permissions(outside.path(), fs::Permissions::from_mode(0o711)).unwrap();
        let owner = fs::metadata(outside.path()).unwrap();
        // Only root can change the owner to another user.
        let user = match owner.uid() {
            0 => USER,
            uid => User {
                uid,
                gid: owner.gid(),
            },
        };
        let data_dir = outside.path().join("node");
        let code = data_dir.join("code");
        fs::create_dir_all(&code).unwrap();
        let directories = Directories::new(data_dir);
        let make = || directories.make(FrontendId(7), Some(user), &code);

        let private = make().unwrap();
        let parent = private.data.parent().unwrap();
        for dir in [&private.data, &private.tmp] {
            let dir_metadata = fs::metadata(dir).unwrap();
            assert_eq!(
                (dir_metadata.uid(), dir_metadata.mode() & 0o777),
                (user.uid, 0o700)
            );
        }
        // Earlier versions made the frontend's user the owner of the parent.
        std::os::unix::fs::chown(parent, Some(user.uid), Some(user.gid)).unwrap();
        fs::set_permissions(parent, fs::Permissions::from_mode(0o777)).unwrap();
        make().unwrap();
        let parent_metadata = fs::metadata(parent).unwrap();
        assert_eq!(
            (parent_metadata.uid(), parent_metadata.mode() & 0o777),
            (owner.uid(), 0o711)
        );

        let elsewhere = outside.path().join("elsewhere");
        fs::create_dir(&elsewhere).unwrap();
        fs::remove_dir(&private.data).unwrap();
        std::os::unix::fs::symlink(&elsewhere, &private.data).unwrap();
        assert!(make().is_err());
        assert_eq!(fs::metadata(&elsewhere).unwrap().uid(), owner.uid());
    }

    #[test]
    fn a_uid_in_use_is_detected_and_only_its_own_entries_are_removed() {
        let dir = tempfile::tempdir().unwrap();
        let shared = dir.path().join("shared");
        fs::create_dir_all(shared.join("deep/er")).unwrap();
        fs::write(shared.join("file"), "").unwrap();
        std::os::unix::fs::symlink(dir.path(), shared.join("link")).unwrap();
        let uid = fs::metadata(&shared).unwrap().uid();
        assert!(is_uid_in_use(uid).unwrap(), "this test runs as the uid");
        assert!(!is_uid_in_use(uid + 77_777).unwrap());
        let entry_count = || fs::read_dir(&shared).unwrap().count();
        remove_owned(&shared, uid + 1, |_| panic!("no file needs the search")).unwrap();
        remove_owned(&shared, uid, is_uid_in_use).unwrap();
        assert_eq!(entry_count(), 3);
        remove_owned(&shared, uid, |_| Ok(false)).unwrap();
        assert_eq!(entry_count(), 0);
    }
}
