//! A tar writer that also accepts unsafe paths, and scratch directories.

use std::{
    path::{Path, PathBuf},
    process::Command,
};

use fleet_images::{Error, layer};
use fleet_storage::Digest;
use sha2::{Digest as _, Sha256};
use tar::{Builder, EntryType, Header};
use tempfile::TempDir;

pub(crate) const MTIME: u64 = 1_000_000_000;

/// One tar entry. Concatenated entries are a tar without end blocks.
pub(crate) fn entry(
    kind: EntryType,
    path: &str,
    data: &[u8],
    edit: impl Fn(&mut Header),
) -> Vec<u8> {
    let mut header = Header::new_ustar();
    header.as_old_mut().name[..path.len()].copy_from_slice(path.as_bytes());
    header.set_entry_type(kind);
    header.set_mode(0o755);
    header.set_mtime(MTIME);
    header.set_size(data.len() as u64);
    edit(&mut header);
    header.set_cksum();
    let mut builder = Builder::new(Vec::new());
    builder.append(&header, data).unwrap();
    builder.get_ref().clone()
}

pub(crate) fn file(path: &str, data: impl AsRef<[u8]>) -> Vec<u8> {
    entry(EntryType::Regular, path, data.as_ref(), |_| ())
}

pub(crate) fn dir(path: &str) -> Vec<u8> {
    entry(EntryType::Directory, path, b"", |_| ())
}

pub(crate) fn symlink(path: &str, target: &str) -> Vec<u8> {
    [
        pax("linkpath", target),
        entry(EntryType::Symlink, path, b"", |_| ()),
    ]
    .concat()
}

pub(crate) fn hard_link(path: &str, target: &str) -> Vec<u8> {
    [
        pax("linkpath", target),
        entry(EntryType::Link, path, b"", |_| ()),
    ]
    .concat()
}

/// A PAX header for the next entry.
pub(crate) fn pax(key: &str, value: impl AsRef<[u8]>) -> Vec<u8> {
    let mut builder = Builder::new(Vec::new());
    builder
        .append_pax_extensions([(key, value.as_ref())])
        .unwrap();
    builder.get_ref().clone()
}

pub(crate) fn digest(bytes: impl AsRef<[u8]>) -> Digest {
    Digest::parse(&format!("{:x}", Sha256::digest(bytes))).unwrap()
}

pub(crate) fn unpack(entries: &[Vec<u8>], directory: &Path) -> Result<(), Error> {
    let tar = entries.concat();
    layer::unpack(&tar[..], &digest(&tar), directory)
}

#[track_caller]
pub(crate) fn assert_invalid<T: std::fmt::Debug>(result: Result<T, Error>, text: &str) {
    let error = result.expect_err(text);
    assert!(
        error.is_invalid() && error.to_string().contains(text),
        "{error:?} lacks {text:?}"
    );
}

pub(crate) struct Scratch(TempDir);

impl Scratch {
    pub(crate) fn new() -> Self {
        Self(tempfile::tempdir().unwrap())
    }

    /// `None` unless the test runs as root, may mount, and finds these programs.
    pub(crate) fn privileged(programs: &[&str]) -> Option<Self> {
        let works = |program: &str, args: &[&str]| {
            let output = Command::new(program).args(args).output();
            output.is_ok_and(|output| output.status.success())
        };
        if works("unshare", &["-m", "true"])
            && programs.iter().all(|name| works(name, &["--version"]))
        {
            return Some(Self::new());
        }
        fleet_testing::skip(format!("needs root and the programs {programs:?}"));
        None
    }

    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    /// Returns a command that runs a script in new mount and network namespaces, so that it leaves
    /// no mount behind.
    pub(crate) fn command(&self, script: &str) -> Command {
        let mut command = Command::new("unshare");
        command.args(["-mn", "sh", "-ec", script]);
        command.current_dir(self.0.path()).env("LC_ALL", "C");
        command
    }

    #[track_caller]
    pub(crate) fn sh(&self, script: &str) -> String {
        let output = self.command(script).output().unwrap();
        assert!(output.status.success(), "{script}: {output:?}");
        String::from_utf8(output.stdout).unwrap().trim().to_owned()
    }

    /// Runs a script in an overlay of `layers`: directories, separated by colons, highest first.
    pub(crate) fn in_overlay(&self, layers: &str, script: &str) -> String {
        self.sh(&format!(
            "mkdir -p m; mount -t overlay -o lowerdir={layers} none m; cd m; {script}"
        ))
    }
}
