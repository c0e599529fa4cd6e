//! Malicious and corrupt layers. Every path that they aim at is inside the scratch directory.

use fleet_images::layer;
use tar::EntryType;

use crate::harness::{
    Scratch, assert_invalid, digest, dir, entry, file, hard_link, pax, symlink, unpack,
};

#[test]
fn a_layer_cannot_change_outside_files_through_links() {
    let Some(scratch) = Scratch::privileged(&[]) else {
        return;
    };
    scratch.sh("mkdir outside; echo secret > outside/f");
    let state = || scratch.sh("find outside -printf '%p %M %U %n %s %T@ %C@\\n'");
    let before = state();
    for outside in ["../outside", scratch.path("outside").to_str().unwrap()] {
        let victim = format!("{outside}/f");
        let links = [symlink("d", outside), symlink("f", &victim)].concat();
        let attempts = [
            file("d/f", "x"),
            file("d/new", "x"),
            file("f", "x"),
            dir("d"),
            dir("d/."),
            dir("d/f"),
            file("d/.wh.new", ""),
            file("d/.wh..wh..opq", ""),
            file(".wh.d", ""),
            entry(EntryType::Fifo, "f", b"", |_| ()),
            [hard_link("h", "f"), file("h", "x")].concat(),
            [
                pax("path", scratch.path("outside/f").to_str().unwrap()),
                file("x", "x"),
            ]
            .concat(),
        ];
        for attempt in attempts {
            unpack(&[links.clone(), attempt], &scratch.path("l")).unwrap();
            std::fs::remove_dir_all(scratch.path("l")).unwrap();
        }
        for target in ["d/f", &victim] {
            let tar = [links.clone(), hard_link("h", target)];
            assert_invalid(unpack(&tar, &scratch.path("l")), "\"h\"");
        }
        assert_eq!(state(), before);
    }
}

#[test]
fn devices_become_empty_files() {
    let Some(scratch) = Scratch::privileged(&[]) else {
        return;
    };
    let device = |kind, name| entry(kind, name, b"", |h| h.set_device_major(240).unwrap());
    let tar = [
        device(EntryType::Block, "b"),
        device(EntryType::Char, "c"),
        hard_link("h", "c"),
    ];
    unpack(&tar, &scratch.path("l")).unwrap();
    assert_eq!(scratch.sh("stat -c %F l/* | uniq"), "regular empty file");
}

#[test]
fn a_refused_layer_leaves_nothing() {
    let Some(scratch) = Scratch::privileged(&[]) else {
        return;
    };
    let huge = |kind| entry(kind, "a", b"", |header| header.set_size(u64::MAX));
    let file_with_pax = |key: &str, value: &str| vec![pax(key, value), file("a", "")];
    let deep = "d/".repeat(100);
    let cases = [
        (vec![file("a/../../b", "")], "outside the root"),
        (vec![symlink(".", "a")], "must be a directory"),
        (vec![symlink("a", "")], "no target"),
        (vec![file(".wh...", "")], "whiteout"),
        (vec![file("a/.wh.", "")], "whiteout"),
        (vec![hard_link("a", "lower")], "hard link to \"lower\""),
        (vec![dir("d"), hard_link("a", "d")], "hard link"),
        (vec![file("d/a", ""), hard_link("d", "d/a")], "hard link"),
        (vec![file("a", ""), file("a/b", "")], "not a directory"),
        (vec![symlink("a", "a"), file("a/b", "")], "symbolic links"),
        (
            vec![symlink("a", &deep), symlink("a/b", &deep), dir("a/b/c")],
            "nested",
        ),
        (file_with_pax("path", &"a".repeat(256)), "too long"),
        (file_with_pax("path", &"a".repeat(5000)), "4095"),
        (
            file_with_pax("SCHILY.xattr.trusted.overlay.redirect", "/b"),
            "reserved",
        ),
        (
            file_with_pax("SCHILY.xattr.user.overlay.metacopy", ""),
            "reserved",
        ),
        (
            file_with_pax("SCHILY.xattr.security.capability", "x"),
            "invalid",
        ),
        (file_with_pax("GNU.sparse.major", "1"), "--sparse"),
        (file_with_pax("size", "-1"), "PAX"),
        (
            vec![entry(EntryType::XHeader, "x", b"0 a=b\n", |_| ()), dir("a")],
            "PAX",
        ),
        (vec![huge(EntryType::XHeader)], "1 MiB"),
        (vec![huge(EntryType::GNULongName)], "1 MiB"),
        (vec![huge(EntryType::Regular)], "32 GiB"),
        (vec![file("a", "abc")[..513].to_vec()], "truncated"),
        (vec![vec![b'x'; 600]], "not a tar"),
    ];
    for (tar, text) in cases {
        assert_invalid(unpack(&tar, &scratch.path("l")), text);
    }
    let tar = [file("a", "1"), vec![0; 1 << 20]].concat();
    assert_invalid(
        layer::unpack(&tar[..], &digest("other"), &scratch.path("l")),
        "corrupt",
    );
    assert_eq!(scratch.sh("ls -A"), "");
}
