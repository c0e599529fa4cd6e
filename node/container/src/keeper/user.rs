//! Resolves the Dockerfile's USER and the manifest's `securityContext` against the image's
//! `/etc/passwd` and `/etc/group`.

use std::{collections::BTreeSet, io};

use encoding_rs::UTF_8;

use super::rootfs::Rootfs;
use crate::{Error, IDS_PER_CONTAINER, Spec, error::Context as _};

const MAX_FILE_BYTES: usize = 4 << 20;

pub(super) struct User {
    pub(super) uid: u32,
    pub(super) gid: u32,
    /// Includes `gid`, so that a set-group-id program cannot be used to leave that group.
    pub(super) groups: BTreeSet<u32>,
    pub(super) home: String,
}

/// A line of `/etc/passwd` or `/etc/group`.
struct Entry<'a> {
    name: &'a str,
    id: u32,
    /// The primary group of a user, or the members of a group.
    related: &'a str,
    home: Option<&'a str>,
}

impl User {
    pub(super) fn resolve(spec: &Spec, rootfs: &Rootfs) -> Result<Self, Error> {
        let (passwd, group) = (read(rootfs, "/etc/passwd")?, read(rootfs, "/etc/group")?);
        Self::look_up(spec, &passwd, &group)
    }

    fn look_up(spec: &Spec, passwd: &str, group_file: &str) -> Result<Self, Error> {
        let security = &spec.security;
        let user = security
            .run_as_user
            .map_or(spec.user.clone(), |id| id.to_string());
        let (user, group) = user.split_once(':').unwrap_or((&user, ""));
        let group = security
            .run_as_group
            .map_or(group.to_owned(), |id| id.to_string());
        let (uid, account) = find(user, passwd).ok_or_else(|| missing("user", user, "passwd"))?;
        let mut groups = BTreeSet::new();
        // As in Docker, an explicit group replaces all groups of the account.
        let gid = match account.as_ref().filter(|_| group.is_empty()) {
            Some(account) => {
                let is_member =
                    |group: &Entry| group.related.split(',').any(|name| name == account.name);
                groups.extend(entries(group_file).filter(is_member).map(|group| group.id));
                account.related.parse().unwrap_or(0)
            }
            None => {
                find(&group, group_file)
                    .ok_or_else(|| missing("group", &group, "group"))?
                    .0
            }
        };
        groups.insert(gid);
        if let Some(id) = groups
            .iter()
            .chain([&uid])
            .find(|id| **id >= IDS_PER_CONTAINER)
        {
            return Err(Error::Invalid(format!(
                "user or group id {id} is too large; use an id below {IDS_PER_CONTAINER} in USER or securityContext"
            )));
        }
        if security.run_as_non_root && uid == 0 {
            return Err(Error::Invalid(
                "securityContext.runAsNonRoot is set, but the user is root; set USER in the \
                 Dockerfile or securityContext.runAsUser"
                    .into(),
            ));
        }
        let home = account
            .and_then(|account| account.home)
            .unwrap_or("/")
            .to_owned();
        Ok(Self {
            uid,
            gid,
            groups,
            home,
        })
    }
}

/// Returns the id of a user or group, and its entry in `file`. A numeric name, `root` and the empty
/// name (which means root) are valid even without an entry.
fn find<'a>(name: &str, file: &'a str) -> Option<(u32, Option<Entry<'a>>)> {
    let id = match name {
        "" | "root" => Ok(0),
        _ => name.parse(),
    };
    match id {
        Ok(id) => Some((id, entries(file).find(|entry| entry.id == id))),
        Err(_) => entries(file)
            .find(|entry| entry.name == name)
            .map(|entry| (entry.id, Some(entry))),
    }
}

fn entries(file: &str) -> impl Iterator<Item = Entry<'_>> {
    file.lines().filter_map(|line| {
        let mut fields = line.trim().split(':');
        Some(Entry {
            name: fields.next().filter(|name| !name.starts_with('#'))?,
            id: fields.nth(1)?.parse().ok()?,
            related: fields.next().unwrap_or_default(),
            home: fields.nth(1).filter(|home| !home.is_empty()),
        })
    })
}

fn missing(kind: &str, name: &str, file: &str) -> Error {
    Error::Invalid(format!(
        "{kind} {name:?} is not in /etc/{file} of the image; add it, or use a number in USER"
    ))
}

fn read(rootfs: &Rootfs, path: &str) -> Result<String, Error> {
    let text = match rootfs.read(path.as_ref(), MAX_FILE_BYTES + 1) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(String::new()),
        Ok(bytes) if bytes.len() > MAX_FILE_BYTES => Err(io::Error::other("larger than 4 MiB")),
        bytes => bytes.map(|bytes| UTF_8.decode(&bytes).0.into_owned()),
    };
    text.context(format!("read {path} of the image"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn users_and_groups_are_resolved_by_name_and_number() {
        let passwd = "root:x:0:0::/root:/bin/sh\r\n#old:x:7:9::/old:\nbroken\napp:x:7:8::/app:\n";
        let group = "app:x:8:\nweb:x:33:other,app\r\napps:x:34:application\n";
        for (user, run_as, want) in [
            ("", (None, None), "0:0 {0} /root"),
            ("app", (None, None), "7:8 {8, 33} /app"),
            ("7", (None, None), "7:8 {8, 33} /app"),
            ("app:web", (None, None), "7:33 {33} /app"),
            ("500", (None, None), "500:0 {0} /"),
            ("absent:web", (Some(7), None), "7:8 {8, 33} /app"),
            ("app:web", (None, Some(5)), "7:5 {5} /app"),
            ("app:absent", (None, None), "group \"absent\" is not in"),
            ("7:65536", (None, None), "user or group id 65536"),
        ] {
            let mut spec = Spec {
                user: user.into(),
                ..Spec::default()
            };
            (spec.security.run_as_user, spec.security.run_as_group) = run_as;
            let found = match User::look_up(&spec, passwd, group) {
                Ok(user) => format!("{}:{} {:?} {}", user.uid, user.gid, user.groups, user.home),
                Err(error) => error.to_string(),
            };
            assert!(found.starts_with(want), "{user}: {found}");
        }
    }
}
