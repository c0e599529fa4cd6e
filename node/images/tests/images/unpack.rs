//! Unpacking of valid image layers.

use std::{fs, io::Read as _, process::Stdio};

use fleet_images::space;
use tar::EntryType;

use crate::harness::{MTIME, Scratch, dir, entry, file, hard_link, pax, symlink, unpack};

#[test]
fn the_formats_of_gnu_tar_reproduce_the_tree() {
    let Some(scratch) = Scratch::privileged(&["tar"]) else {
        return;
    };
    scratch.sh(r#"
        mkdir src; cd src; long=$(printf %0200d 0)
        mkdir -p tmp shared/$long; echo a > su; echo b > shared/$long/$long; mkfifo pipe
        echo c > "$(printf 'new\nline')$long"; ln shared/$long/$long hard; ln -s /$long soft
        chown -h 12:34 su soft pipe shared; chmod 6755 su; chmod 1777 tmp; chmod 2550 shared
        find . -exec touch -h -d @1234567 {} +; touch -d @-5 su"#);
    let list = |name: &str| {
        scratch.sh(&format!(
            "cd {name}; find * -printf '%p %M %U:%G %n %T@ %l\\n' -type f -exec cat {{}} ';' | sort"
        ))
    };
    for format in ["gnu", "oldgnu", "pax"] {
        scratch.sh(&format!("tar -C src --format {format} -cf t . ./hard"));
        unpack(
            &[fs::read(scratch.path("t")).unwrap()],
            &scratch.path(format),
        )
        .unwrap();
        assert_eq!(list(format), list("src"), "{format}");
    }
}

#[test]
fn pax_records_set_allowed_xattrs_mtime_owner_and_size() {
    let Some(scratch) = Scratch::privileged(&[]) else {
        return;
    };
    // The mask of CAP_DAC_OVERRIDE and CAP_FOWNER is 0x0a, a newline, which must not end the PAX
    // record.
    let capability = [&b"\x01\0\0\x02\n"[..], &[0; 15]].concat();
    let attributes = [
        ("security.capability", &capability[..], true),
        ("user.note", b"a=b", true),
        ("trusted.note", b"x", false),
        ("user.overlay.origin", b"", false),
    ];
    for (name, value, is_kept) in attributes {
        let tar = [pax(&format!("SCHILY.xattr.{name}"), value), file("f", "x")];
        unpack(&tar, &scratch.path(name)).unwrap();
        let mut buffer = [0; 64];
        let length = rustix::fs::getxattr(scratch.path(name).join("f"), name, &mut buffer);
        assert_eq!(
            length.ok().map(|length| &buffer[..length]),
            is_kept.then_some(value)
        );
    }
    // A uid above 16 bits becomes 65534 (nobody).
    let tar = [
        entry(
            EntryType::XGlobalHeader,
            "global",
            b"13 comment=x\n",
            |_| (),
        ),
        pax("mtime", "12.5"),
        file("a", ""),
        pax("uid", "4294967295"),
        file("b", ""),
        pax("size", "3"),
        entry(EntryType::Regular, "c", b"abc", |header| header.set_size(0)),
    ];
    unpack(&tar, &scratch.path("l")).unwrap();
    assert_eq!(
        scratch.sh("stat -c '%.1Y %u %s' l/*"),
        format!("12.5 0 0\n{MTIME}.0 65534 0\n{MTIME}.0 0 3")
    );
}

#[test]
fn irregular_tars_are_accepted() {
    let Some(scratch) = Scratch::privileged(&[]) else {
        return;
    };
    let v7_directory = entry(EntryType::Regular, "a/", b"", |h| {
        h.as_old_mut().linkflag = [0]
    });
    let sized_directory = entry(EntryType::Directory, "a", b"", |h| h.set_size(4096));
    let cases = [
        (vec![], ""),
        (vec![vec![0; 1024]], ""),
        (vec![file("a", "unpadded")[..520].to_vec()], "a:unpadded"),
        (vec![dir("/"), file("/a//./b", "1")], "a/b:1"),
        (vec![v7_directory, file("a/b", "1")], "a/b:1"),
        (vec![sized_directory, file("a/b", "1")], "a/b:1"),
        (vec![file("a/b", "1"), dir("a")], "a/b:1"),
        (vec![file("a/b/c", "1"), file("a", "2")], "a:2"),
        (vec![file("a", "1"), dir("a"), file("a/b", "2")], "a/b:2"),
        (
            vec![file("a", "1"), hard_link("b", "./a"), file("a", "2")],
            "a:2\nb:1",
        ),
        (
            vec![
                symlink("a/b", "../c"),
                symlink("c", "/d"),
                file("a/b/e", "1"),
            ],
            "d/e:1",
        ),
        (vec![file(".wh..wh.orph/a", "1")], ""),
    ];
    for (index, (tar, expected)) in cases.iter().enumerate() {
        unpack(tar, &scratch.path(&index.to_string())).unwrap();
        assert_eq!(
            scratch.sh(&format!("cd {index}; grep -r . | sort")),
            *expected,
            "{index}"
        );
    }
}

#[test]
fn whiteouts_hide_only_files_of_lower_layers_whatever_the_entry_order() {
    let Some(scratch) = Scratch::privileged(&[]) else {
        return;
    };
    let lower = [
        "deleted/old",
        "opaque/sub/old",
        "new/old",
        "merged/old",
        "merged/x",
        "file",
        "link/old",
    ];
    unpack(&lower.map(|path| file(path, "")), &scratch.path("lower")).unwrap();
    let upper = [
        ".wh.deleted",
        "opaque/.wh..wh..opq",
        "opaque/.wh.x",
        "opaque/sub/new",
        ".wh.new",
        "new/new",
        "merged/.wh.x",
        ".wh.file",
        "file",
        "link/.wh.old",
    ];
    let mut upper = upper.map(|path| file(path, "")).to_vec();
    upper.push(symlink("link", "merged"));
    for name in ["forward", "backward"] {
        unpack(&upper, &scratch.path(name)).unwrap();
        assert_eq!(
            scratch.in_overlay(
                &format!("{name}:lower"),
                "find . -printf '%P\\n' | sort | xargs"
            ),
            "file link merged merged/old new new/new opaque opaque/sub opaque/sub/new"
        );
        upper.reverse();
    }
}

#[test]
fn concurrent_calls_leave_one_directory() {
    let Some(scratch) = Scratch::privileged(&[]) else {
        return;
    };
    std::thread::scope(|scope| {
        for _ in 0..4 {
            scope.spawn(|| unpack(&[file("a", "1")], &scratch.path("l")).unwrap());
        }
    });
    assert_eq!(scratch.sh("find . | xargs"), ". ./l ./l/a");
}

#[test]
fn unpacking_stops_before_it_uses_the_reserved_space() {
    let Some(scratch) = Scratch::privileged(&[]) else {
        return;
    };
    // The mount exists until the shell's input is closed.
    let mut shell = scratch
        .command("mkdir m; mount -t tmpfs -o size=10m,nr_inodes=1000 none m; cd m; echo; cat")
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    shell.stdout.as_mut().unwrap().read_exact(&mut [0]).unwrap();
    let disk = std::path::PathBuf::from(format!("/proc/{}/cwd", shell.id()));
    let files = |count: u32, kib: usize| -> Vec<_> {
        (0..count)
            .map(|n| file(&n.to_string(), vec![1; kib << 10]))
            .collect()
    };
    // Each layer fits on the disk, but would leave less than the required 10 % of bytes or inodes
    // free.
    for (count, kib, text) in [
        (1, 9500, "1 MiB must stay"),
        (95, 100, "of 10 MiB"),
        (950, 0, "inodes"),
    ] {
        let error = unpack(&files(count, kib), &disk.join("l")).unwrap_err();
        assert!(
            error.is_disk_full() && error.to_string().contains(text),
            "{error}"
        );
        assert_eq!(fs::read_dir(&disk).unwrap().count(), 0);
    }
    unpack(&files(88, 100), &disk.join("l")).unwrap();
    assert_eq!(space::measure(&disk).unwrap().total_bytes, 10 << 20);
    shell.wait().unwrap();
}
