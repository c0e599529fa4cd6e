//! Valid archives and the trees that they unpack to.

use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};

use super::{
    build::{Tar, gzip, header, with_checksum, zstd},
    *,
};

fn unpacked(archive: &[u8]) -> (Sandbox, PathBuf) {
    let sandbox = Sandbox::new();
    sandbox
        .unpack(archive, &Limits::default())
        .map_err(message)
        .unwrap();
    let tree = sandbox.tree();
    (sandbox, tree)
}

fn mode(path: &Path) -> u32 {
    fs::symlink_metadata(path).unwrap().permissions().mode() & 0o7777
}

#[test]
fn files_directories_and_internal_links_are_unpacked() {
    let tar = Tar::new()
        .directory("./")
        .directory("bin/")
        .file("./bin/run", "#!/bin/sh\n")
        .directory("bin")
        .file("a//b/./c", "deep")
        .symlink("bin/up", "../a/b/c")
        .symlink("loop", "loop")
        .hard_link("copy", "a/b/c")
        .symlink("nowhere", "a/missing");
    for archive in [tar.end()]
        .iter()
        .flat_map(|tar| [tar.clone(), gzip(tar), zstd(tar)])
    {
        let (_sandbox, tree) = unpacked(&archive);
        assert_eq!(fs::read_to_string(tree.join("bin/up")).unwrap(), "deep");
        assert_eq!(fs::read_to_string(tree.join("copy")).unwrap(), "deep");
        let inode = |name| fs::metadata(tree.join(name)).unwrap().ino();
        assert_eq!(inode("copy"), inode("a/b/c"));
        assert_eq!(fs::read_link(tree.join("loop")).unwrap(), Path::new("loop"));
        assert_eq!(mode(&tree), 0o755);
        assert_eq!(mode(&tree.join("a/b")), 0o755);
    }
}

#[test]
fn only_the_executable_bit_and_the_date_are_kept() {
    let mut setuid = header(b'0', b"s", b"", 0);
    setuid[100..108].copy_from_slice(b"0006755\0");
    let mut secret = header(b'0', b"secret", b"", 0);
    secret[100..108].copy_from_slice(b"0000600\0");
    let mut open = header(b'5', b"d", b"", 0);
    open[100..108].copy_from_slice(b"0001777\0");
    let tar = Tar::new()
        .raw(with_checksum(setuid), b"")
        .raw(with_checksum(secret), b"")
        .raw(with_checksum(open), b"");
    let (_sandbox, tree) = unpacked(&tar.end());
    assert_eq!(mode(&tree.join("s")), 0o755);
    assert_eq!(mode(&tree.join("secret")), 0o644);
    assert_eq!(mode(&tree.join("d")), 0o755);
    assert_eq!(fs::metadata(tree.join("s")).unwrap().mtime(), 0o14000000000);
}

#[test]
fn long_and_non_utf8_names_are_unpacked() {
    let long = format!("{}/{}", "d".repeat(120), "f".repeat(120));
    let gnu = Tar::new().entry(b'L', "././@LongLink", "", format!("{long}\0").as_bytes());
    let pax = Tar::new().pax(&[
        ("path", &long),
        ("mtime", "1.5"),
        ("SCHILY.xattr.user.a", "b"),
    ]);
    for tar in [gnu, pax] {
        let (_sandbox, tree) = unpacked(&tar.file("short", "x").end());
        assert!(tree.join(&long).is_file());
    }
    let mut split = header(b'0', b"f", b"", 0);
    split[345..348].copy_from_slice(b"a/b");
    let latin = Tar::new()
        .raw(with_checksum(split), b"")
        .raw(header(b'0', b"caf\xe9", b"", 0), b"");
    let (_sandbox, tree) = unpacked(&latin.end());
    assert!(tree.join("a/b/f").is_file());
    let name = <std::ffi::OsStr as std::os::unix::ffi::OsStrExt>::from_bytes(b"caf\xe9");
    assert!(tree.join(name).is_file());
}

#[test]
fn archives_from_git_and_tar_are_accepted() {
    let global = Tar::empty().entry(b'g', "pax_global_header", "", b"16 comment=8ef9\n");
    unpacked(&global.file("fleet.yml", "services: {}\n").end());

    let source = tempfile::tempdir().unwrap();
    fs::write(source.path().join("fleet.yml"), "services: {}\n").unwrap();
    fs::create_dir_all(source.path().join("x".repeat(150))).unwrap();
    std::os::unix::fs::symlink("fleet.yml", source.path().join("link")).unwrap();
    for format in ["gnu", "pax", "ustar"] {
        if format == "ustar" {
            // ustar cannot store such a long name.
            fs::remove_dir(source.path().join("x".repeat(150))).unwrap();
        }
        let tar = std::process::Command::new("tar")
            .args(["--create", "--gzip", "--format", format, "--directory"])
            .arg(source.path())
            .arg(".")
            .output()
            .unwrap();
        let (_sandbox, tree) = unpacked(&tar.stdout);
        assert_eq!(
            fs::read_to_string(tree.join("link")).unwrap(),
            "services: {}\n"
        );
    }
}

#[test]
fn inspect_prefers_fleet_yml_at_the_root_and_reports_totals() {
    let manifest_of = |tar: Tar| {
        let found = inspect(&tar.end()[..], &Limits::default())
            .map_err(message)
            .unwrap();
        (found.manifest_name, found.manifest)
    };
    let both = Tar::empty()
        .file("./convox.yml", "c")
        .file("./fleet.yml", "f");
    assert_eq!(manifest_of(both), ("fleet.yml".into(), "f".into()));
    let convox = Tar::empty()
        .file("convox.yml", "c")
        .file("a/fleet.yml", "f");
    assert_eq!(manifest_of(convox), ("convox.yml".into(), "c".into()));
    for marked in [&b"\xef\xbb\xbff"[..], b"\xff\xfef\0"] {
        let tar = Tar::empty().entry(b'0', "fleet.yml", "", marked);
        assert_eq!(manifest_of(tar).1, "f");
    }
    let totals = inspect(&Tar::new().end()[..], &Limits::default())
        .unwrap()
        .totals;
    assert_eq!(
        totals,
        Totals {
            entries: 1,
            unpacked: 2048
        }
    );
}

#[test]
fn an_existing_destination_is_refused_and_leftovers_are_removed() {
    let (sandbox, tree) = unpacked(&Tar::new().end());
    let again = unpack(
        &Tar::new().file("new", "").end()[..],
        &tree,
        &Limits::default(),
    );
    assert!(matches!(again, Err(Error::Exists { .. })));
    assert!(!tree.join("new").exists());

    let leftover = tree.with_file_name(".unpacking-0");
    fs::create_dir(&leftover).unwrap();
    fs::write(leftover.join("half"), "").unwrap();
    // A leftover directory does not block another unpack.
    unpack(
        &Tar::new().end()[..],
        &tree.with_file_name("b"),
        &Limits::default(),
    )
    .unwrap();
    remove_leftovers(tree.parent().unwrap()).unwrap();
    assert_eq!(names_in(tree.parent().unwrap()), ["app", "b"]);
    sandbox.assert_untouched_outside();
}

#[test]
fn the_names_of_whiteouts_and_odd_owners_are_ordinary() {
    let mut odd = header(b'0', b"odd", b"", 0);
    odd[108..116].copy_from_slice(b"nobody\0\0");
    let tar = Tar::new()
        .file(".wh.fleet.yml", "x")
        .pax(&[("uid", "-1"), ("mtime", "soon")])
        .raw(with_checksum(odd), b"");
    let (sandbox, tree) = unpacked(&tar.end());
    assert_eq!(names_in(&tree), [".wh.fleet.yml", "fleet.yml", "odd"]);
    let owner = |path: &Path| fs::metadata(path).unwrap().uid();
    assert_eq!(owner(&tree.join("odd")), owner(sandbox.dir.path()));
}
