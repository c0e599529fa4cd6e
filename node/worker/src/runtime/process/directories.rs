//! The directories of a frontend, and whether its user can get to them and to its code.

use std::{
    fs, io,
    os::unix::fs::{DirBuilderExt as _, MetadataExt as _, PermissionsExt as _},
    path::{Path, PathBuf},
};

use super::super::{Error, FrontendKey};
use fleet_supervisor::{ProcessId, User};

/// Others may pass through, but not look.
const PASS: u32 = 0o011;

/// What belongs to one frontend alone.
pub(super) struct Own {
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

    /// Makes what is missing, owned by the user of the frontend, and lets that user through to it
    /// and to `code`.
    pub(super) fn make(
        &self,
        id: FrontendKey,
        user: Option<User>,
        code: &Path,
    ) -> Result<Own, Error> {
        let own = self.make_in(&self.frontends.join(id.to_string()), user)?;
        if let Some(user) = user {
            self.let_through(code, user)?;
        }
        Ok(own)
    }

    /// As [`make`](Self::make), in `place`. That stays ours: its owner could put a link where a directory is, and what
    /// the link leads to would be given away the next time.
    pub(super) fn make_in(&self, place: &Path, user: Option<User>) -> Result<Own, Error> {
        let own = Own {
            data: place.join("data"),
            tmp: place.join("tmp"),
        };
        make_dir(place)?;
        if let Some(user) = user {
            keep(place)?;
            self.let_through(place, user)?;
        }
        for dir in [&own.data, &own.tmp] {
            make_dir(dir)?;
            let about = fs::symlink_metadata(dir).map_err(failed("look at", dir))?;
            if !about.is_dir() {
                return Err(failed("use", dir)(io::ErrorKind::NotADirectory.into()));
            }
            if let Some(User { uid, gid }) = user {
                std::os::unix::fs::lchown(dir, Some(uid), Some(gid))
                    .map_err(failed("give away directory", dir))?;
            }
        }
        Ok(own)
    }

    /// Where the holder keeps the log of a process.
    pub(super) fn log(&self, process: &ProcessId) -> PathBuf {
        self.data_dir.join("logs").join(process.as_str())
    }

    /// The uid that owns a frontend's directories, unless it is that of fleetd.
    pub(super) fn user(&self, id: FrontendKey) -> Option<u32> {
        let home = self.frontends.join(id.to_string()).join("data");
        let uid = fs::symlink_metadata(home).ok()?.uid();
        (uid != rustix::process::geteuid().as_raw()).then_some(uid)
    }

    pub(super) async fn remove(&self, id: FrontendKey) -> Result<(), Error> {
        remove_tree(&self.frontends.join(id.to_string())).await
    }

    /// Checks that `user` can enter every directory down to `path`. Those inside the data directory
    /// are ours and are opened for passing; one above it is not ours to change.
    fn let_through(&self, path: &Path, user: User) -> Result<(), Error> {
        let mut dirs: Vec<&Path> = path.ancestors().collect();
        dirs.reverse();
        for dir in dirs {
            let found = fs::metadata(dir).map_err(failed("look at", dir))?;
            let mode = found.mode();
            let enters = match (found.uid() == user.uid, found.gid() == user.gid) {
                (true, _) => mode & 0o100,
                (_, true) => mode & 0o010,
                _ => mode & 0o001,
            };
            if enters != 0 {
                continue;
            }
            if !dir.starts_with(&self.data_dir) {
                return Err(Error::Impossible(format!(
                    "frontends run as uid {} and cannot enter {} (mode {:o}), above the data directory {}; \
                     let others pass (chmod o+x) or move the data directory",
                    user.uid,
                    dir.display(),
                    mode & 0o7777,
                    self.data_dir.display()
                )));
            }
            let mode = fs::Permissions::from_mode(mode & 0o7777 | PASS);
            fs::set_permissions(dir, mode).map_err(failed("let frontends pass through", dir))?;
        }
        Ok(())
    }
}

/// Asynchronous, because a frontend may have written any number of files.
pub(super) async fn remove_tree(dir: &Path) -> Result<(), Error> {
    match tokio::fs::remove_dir_all(dir).await {
        Err(error) if error.kind() != io::ErrorKind::NotFound => {
            Err(failed("remove directory", dir)(error))
        }
        _ => Ok(()),
    }
}

pub(super) fn make_dir(dir: &Path) -> Result<(), Error> {
    let made = fs::DirBuilder::new()
        .recursive(true)
        .mode(0o700)
        .create(dir);
    made.map_err(failed("make directory", dir))
}

/// Lets others pass through a directory of ours and do nothing else there. Earlier versions gave it away.
fn keep(dir: &Path) -> Result<(), Error> {
    let (uid, gid) = (rustix::process::geteuid(), rustix::process::getegid());
    std::os::unix::fs::lchown(dir, Some(uid.as_raw()), Some(gid.as_raw()))
        .map_err(failed("keep directory", dir))?;
    fs::set_permissions(dir, fs::Permissions::from_mode(0o700 | PASS))
        .map_err(failed("close directory", dir))
}

/// Whether any process of the machine has this user.
pub(super) fn somebody_runs_as(uid: u32) -> io::Result<bool> {
    let runs = |entry: fs::DirEntry| {
        let name = entry.file_name();
        let is_process = name
            .as_encoded_bytes()
            .first()
            .is_some_and(u8::is_ascii_digit);
        is_process && entry.metadata().is_ok_and(|about| about.uid() == uid)
    };
    Ok(fs::read_dir("/proc")?.flatten().any(runs))
}

/// Removes what `uid` owns directly in `dir`, where others make and remove things meanwhile.
pub(super) fn remove_owned(dir: &Path, uid: u32) -> io::Result<()> {
    for entry in fs::read_dir(dir)? {
        let entry = entry?;
        // Of the entry itself: links are not followed.
        let removed = match entry.metadata() {
            Ok(about) if about.uid() != uid => continue,
            Ok(about) if about.is_dir() => fs::remove_dir_all(entry.path()),
            Ok(_) => fs::remove_file(entry.path()),
            Err(error) => Err(error),
        };
        match removed {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            Ok(()) | Err(_) => {}
        }
    }
    Ok(())
}

/// Makes `user` the owner of all of a tree, in which nobody may be at work.
pub(super) fn give_away(tree: &Path, user: User) -> Result<(), Error> {
    let own = std::os::unix::fs::lchown(tree, Some(user.uid), Some(user.gid));
    own.map_err(failed("give away", tree))?;
    let about = fs::symlink_metadata(tree).map_err(failed("look at", tree))?;
    if about.is_dir() {
        for entry in fs::read_dir(tree).map_err(failed("read directory", tree))? {
            let entry = entry.map_err(failed("read directory", tree))?;
            give_away(&entry.path(), user)?;
        }
    }
    Ok(())
}

pub(super) fn failed(doing: &'static str, path: &Path) -> impl FnOnce(io::Error) -> Error {
    let path = path.to_owned();
    move |source| Error::Files {
        doing,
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
    fn directories_inside_are_opened_for_passing_and_one_outside_is_named() {
        let outside = tempfile::tempdir().unwrap();
        let data_dir = outside.path().join("node");
        let code = data_dir.join("worker/code");
        fs::create_dir_all(&code).unwrap();
        fs::set_permissions(&data_dir, fs::Permissions::from_mode(0o700)).unwrap();
        let directories = Directories::new(data_dir.clone());

        fs::set_permissions(outside.path(), fs::Permissions::from_mode(0o700)).unwrap();
        let error = directories
            .let_through(&code, USER)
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
        directories.let_through(&code, USER).unwrap();
        assert_eq!(fs::metadata(&data_dir).unwrap().mode() & 0o777, 0o711);
    }

    #[test]
    fn what_is_given_away_lies_in_a_place_that_is_not_and_a_link_is_refused() {
        let outside = tempfile::tempdir().unwrap();
        fs::set_permissions(outside.path(), fs::Permissions::from_mode(0o711)).unwrap();
        let us = fs::metadata(outside.path()).unwrap();
        // Only root can give anything to others.
        let user = match us.uid() {
            0 => USER,
            uid => User { uid, gid: us.gid() },
        };
        let data_dir = outside.path().join("node");
        let code = data_dir.join("code");
        fs::create_dir_all(&code).unwrap();
        let directories = Directories::new(data_dir);
        let make = || directories.make(FrontendKey(7), Some(user), &code);

        let own = make().unwrap();
        let place = own.data.parent().unwrap();
        for dir in [&own.data, &own.tmp] {
            let given = fs::metadata(dir).unwrap();
            assert_eq!((given.uid(), given.mode() & 0o777), (user.uid, 0o700));
        }
        // As an earlier version left it.
        std::os::unix::fs::chown(place, Some(user.uid), Some(user.gid)).unwrap();
        fs::set_permissions(place, fs::Permissions::from_mode(0o777)).unwrap();
        make().unwrap();
        let kept = fs::metadata(place).unwrap();
        assert_eq!((kept.uid(), kept.mode() & 0o777), (us.uid(), 0o711));

        let elsewhere = outside.path().join("elsewhere");
        fs::create_dir(&elsewhere).unwrap();
        fs::remove_dir(&own.data).unwrap();
        std::os::unix::fs::symlink(&elsewhere, &own.data).unwrap();
        assert!(make().is_err());
        assert_eq!(fs::metadata(&elsewhere).unwrap().uid(), us.uid());
    }

    #[test]
    fn only_what_a_user_owns_is_removed() {
        let dir = tempfile::tempdir().unwrap();
        let shared = dir.path().join("shared");
        fs::create_dir_all(shared.join("deep/er")).unwrap();
        fs::write(shared.join("file"), "").unwrap();
        std::os::unix::fs::symlink(dir.path(), shared.join("link")).unwrap();
        let uid = fs::metadata(&shared).unwrap().uid();
        assert!(somebody_runs_as(uid).unwrap(), "this test");
        assert!(!somebody_runs_as(uid + 77_777).unwrap());
        let left = || fs::read_dir(&shared).unwrap().count();
        remove_owned(&shared, uid + 1).unwrap();
        assert_eq!(left(), 3);
        remove_owned(&shared, uid).unwrap();
        assert_eq!(left(), 0);
    }
}
