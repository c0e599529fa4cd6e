pub(super) mod harness;
pub(super) mod property;

use std::{
    fs::{self, File, Permissions},
    io::{BufRead as _, BufReader, Write as _},
    os::unix::{
        fs::{FileExt as _, MetadataExt as _, PermissionsExt as _, chown, symlink},
        net::UnixStream,
    },
    path::Path,
    process::{Command, Stdio},
    thread,
};

use rustix::{
    fs::XattrFlags,
    mount::{MountFlags, UnmountFlags},
};

use self::harness::{Fixture, cut_after, next_change_time, noise, run_side};
use super::{
    blocks::BLOCK,
    listing::{Entry, Kind},
    protocol::{Begin, Change, Put, Sender},
    *,
};
use crate::volume::UNOWNED;

fn open(path: impl AsRef<Path>) -> File {
    File::options().write(true).open(path).unwrap()
}

fn is_root() -> bool {
    let is_root = rustix::process::geteuid().is_root();
    if !is_root {
        fleet_testing::skip("needs root");
    }
    is_root
}

#[test]
fn the_final_pass_sends_only_changed_blocks_even_of_renamed_files() {
    let mut copy = Fixture::new();
    for name in ["table", "wal/1", "wal/2", "log", "replaced"] {
        copy.write(name, noise(16 * BLOCK));
    }
    (0..200).for_each(|n| copy.write(&format!("small/{n}"), noise(100)));
    assert!(copy.pass(Pass::Live).sent > 80 * BLOCK);
    assert_eq!(copy.pass(Pass::Live).changed_files, 0);

    let path = |name| copy.from.join(name);
    for (from, to) in [("wal/1", "wal/3"), ("wal/2", "wal/1"), ("log", "log.1")] {
        fs::rename(path(from), path(to)).unwrap();
    }
    copy.write("log", "rotated");
    fs::copy(path("replaced"), path("temporary")).unwrap();
    fs::rename(path("temporary"), path("replaced")).unwrap();
    for name in ["table", "wal/3"] {
        open(path(name)).write_all_at(b"new", 500_000).unwrap();
    }
    let last = copy.pass(Pass::Final);
    copy.assert_equal();
    assert!(last.sent + last.replied < 2 * BLOCK + 2000, "{}", last.sent);
    assert_eq!(last.changed_files, 9);
}

#[test]
fn after_a_restart_equal_blocks_are_not_sent_again() {
    let mut copy = Fixture::new();
    copy.write("large", noise(32 * BLOCK));
    copy.run(
        Pass::Live,
        &mut cut_after(25 * BLOCK),
        &mut cut_after(usize::MAX),
    );
    assert!(copy.pass(Pass::Live).sent < 12 * BLOCK);
    copy.source = Source::default();
    assert!(copy.pass(Pass::Live).sent < 1000);
    copy.destination = Destination::default();
    assert!(copy.pass(Pass::Final).sent < 1000);
    copy.assert_equal();
}

#[test]
fn a_pass_that_is_cut_at_any_point_is_repaired_by_the_next() {
    for (cuts_replies, step) in [(false, 7), (true, 11)] {
        for limit in (0..).step_by(step) {
            let mut copy = Fixture::new();
            copy.write("directory/renamed", vec![1; BLOCK]);
            copy.write("changed", "old");
            copy.pass(Pass::Live);
            fs::rename(copy.from.join("directory/renamed"), copy.from.join("new")).unwrap();
            copy.write("changed", "new");
            let mut limits = [limit, usize::MAX];
            if cuts_replies {
                copy.source = Source::default();
                limits.reverse();
            }
            let [mut sending, mut replying] = limits.map(cut_after);
            if copy
                .run(Pass::Final, &mut sending, &mut replying)
                .destination
                .is_ok()
            {
                assert!(limit > 100);
                break;
            }
            assert!(!copy.directory.path().join("copied").exists());
            copy.pass(Pass::Final);
            copy.assert_equal();
        }
    }
}

#[test]
fn a_fault_at_the_destination_fails_the_verification_and_is_repaired() {
    let flip = |path: &Path| {
        let (file, modified) = (open(path), path.metadata().unwrap().modified().unwrap());
        file.write_all_at(b"fault", 3).unwrap();
        file.set_modified(modified).unwrap();
    };
    let faults: [&dyn Fn(&Path); 5] = [
        &|to| flip(&to.join("unchanged")),
        &|to| flip(&to.join("changed")),
        &|to| fs::remove_file(to.join("unchanged")).unwrap(),
        &|to| fs::create_dir(to.join("added")).unwrap(),
        &|to| fs::set_permissions(to.join("unchanged"), Permissions::from_mode(0o777)).unwrap(),
    ];
    for fault in faults {
        let mut copy = Fixture::new();
        copy.write("unchanged", noise(100));
        copy.write("changed", noise(2 * BLOCK));
        copy.pass(Pass::Live);
        open(copy.from.join("changed"))
            .set_len(3 * BLOCK as u64)
            .unwrap();
        next_change_time(copy.directory.path());
        fault(&copy.to);
        let result = copy.attempt(Pass::Final).destination;
        assert!(matches!(result, Err(CopyError::Mismatch(_))), "{result:?}");
        copy.pass(Pass::Final);
        copy.assert_equal();
    }
}

#[test]
fn a_write_during_the_final_pass_fails_it() {
    let mut copy = Fixture::new();
    copy.write("a", "old");
    copy.write("b", noise(8 * BLOCK));
    let path = copy.from.join("a");
    let mut write = |sent, length| {
        if sent > BLOCK {
            fs::write(&path, "new").unwrap();
        }
        length
    };
    let outcome = copy.run(Pass::Final, &mut write, &mut cut_after(usize::MAX));
    assert!(matches!(outcome.source, Err(CopyError::SourceChanged)));
    assert!(matches!(outcome.destination, Err(CopyError::Interrupted)));
}

#[test]
fn a_final_pass_can_be_repeated_only_while_the_source_is_unchanged() {
    let mut copy = Fixture::new();
    copy.write("file", "old");
    copy.pass(Pass::Final);
    let repeat = |pass| {
        let (state, (near, far)) = (copy.directory.path(), UnixStream::pair().unwrap());
        thread::scope(|scope| {
            scope.spawn(|| run_side(far, &mut cut_after(usize::MAX), |link| confirm(state, link)));
            let send = |link: Link<'_>| Source::default().pass(&copy.from, state, pass, link);
            run_side(near, &mut cut_after(usize::MAX), send).0
        })
    };
    repeat(Pass::Final).unwrap();
    assert!(matches!(repeat(Pass::Live), Err(CopyError::Published)));
    copy.write("file", "new");
    assert!(matches!(repeat(Pass::Final), Err(CopyError::Published)));
}

#[test]
fn a_recently_changed_file_is_compared_again() {
    let mut copy = Fixture::new();
    copy.write("file", "recent");
    let changed = copy.from.join("file").metadata().unwrap();
    copy.settled = Some(changed.ctime() * 1_000_000_000 + changed.ctime_nsec());
    copy.pass(Pass::Live);
    assert!(copy.pass(Pass::Live).changed_files > 0);
}

#[test]
fn a_second_write_to_a_mapped_page_is_noticed() {
    // It is Python because a mapping needs unsafe code in Rust.
    let script = "import mmap, sys
file = open(sys.argv[1], 'r+b')
page = mmap.mmap(file.fileno(), 0)
for line in sys.stdin.buffer:
    page[:len(line)] = line
    print(flush=True)";
    let mut copy = Fixture::new();
    copy.write("mapped", [0; 100]);
    let mut python = Command::new("/usr/bin/python3");
    python
        .args(["-I", "-c", script])
        .arg(copy.from.join("mapped"));
    let mut python = python
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let mut done = BufReader::new(python.stdout.take().unwrap()).lines();
    for (text, pass) in [("first\n", Pass::Live), ("second\n", Pass::Final)] {
        python
            .stdin
            .as_mut()
            .unwrap()
            .write_all(text.as_bytes())
            .unwrap();
        done.next().unwrap().unwrap();
        copy.pass(pass);
    }
    python.wait().unwrap();
    copy.assert_equal();
}

#[test]
fn a_removed_attribute_is_removed_from_the_copy() {
    let mut copy = Fixture::new();
    let has_attribute = rustix::fs::setxattr(&copy.from, "user.a", b"1", XattrFlags::empty());
    copy.pass(Pass::Live);
    copy.assert_equal();
    if has_attribute.is_ok() {
        rustix::fs::removexattr(&copy.from, "user.a").unwrap();
    }
    copy.pass(Pass::Final);
    copy.assert_equal();
}

#[test]
fn holes_stay_holes() {
    let mut copy = Fixture::new();
    copy.write("sparse", noise(2 * BLOCK));
    let file = open(copy.from.join("sparse"));
    file.write_all_at(b"end", 1 << 40).unwrap();
    copy.pass(Pass::Live);
    editor::punch(&file, 0, 0).unwrap();
    copy.pass(Pass::Final);
    let [from, to] = [&copy.from, &copy.to].map(|it| it.join("sparse").metadata().unwrap());
    assert_eq!(to.len(), from.len());
    assert!(to.blocks() <= from.blocks() + 8, "{to:?}");
}

#[test]
fn owners_are_kept_as_in_a_snapshot() {
    if !is_root() {
        return;
    }
    let mut copy = Fixture::new();
    for (name, uid) in [("container", 999), ("plain", 700_001)] {
        copy.write(name, "");
        chown(copy.from.join(name), Some(uid), Some(uid)).unwrap();
    }
    fs::set_permissions(copy.from.join("container"), Permissions::from_mode(0o6755)).unwrap();
    chown(&copy.from, Some(700_001), None).unwrap();
    copy.pass(Pass::Live);
    copy.pass(Pass::Final);
    let stat = |name| copy.to.join(name).metadata().unwrap();
    assert_eq!(
        ["container", "plain", ""].map(|it| stat(it).uid()),
        [999, 65534, UNOWNED]
    );
    assert_eq!(stat("container").mode() & 0o7777, 0o6755);
}

#[test]
fn a_symlink_that_replaces_a_directory_during_a_pass_is_not_followed() {
    let mut copy = Fixture::new();
    copy.write("a", noise(8 * BLOCK));
    copy.write("directory/file", "public");
    let (outside, directory) = (
        copy.directory.path().join("outside"),
        copy.from.join("directory"),
    );
    // The same inode, so that only the refusal to follow the link protects it.
    let mut swap = |sent, length| {
        if sent > BLOCK && !outside.exists() {
            fs::rename(&directory, &outside).unwrap();
            fs::write(outside.join("file"), "secret").unwrap();
            symlink(&outside, &directory).unwrap();
        }
        length
    };
    copy.run(Pass::Live, &mut swap, &mut cut_after(usize::MAX))
        .destination
        .unwrap();
    assert_eq!(fs::read(copy.to.join("directory/file")).unwrap(), [0; 6]);
    copy.pass(Pass::Final);
    copy.assert_equal();
}

#[test]
fn no_path_leads_out_of_the_destination() {
    let copy = Fixture::new();
    let (state, root) = (copy.directory.path(), &copy.to);
    copy.write("file", "outside");
    symlink(&copy.from, root.join("link")).unwrap();
    let put = |kind, path: &str, target: &str| {
        let (path, target) = (path.into(), target.into());
        let entry = Entry {
            path,
            kind,
            target,
            ..Entry::default()
        };
        Change::Put(Put {
            entry,
            ..Put::default()
        })
    };
    let absolute = copy.from.join("file").display().to_string();
    let before = copy.from.join("file").metadata().unwrap();
    for path in ["../../from/file", "link/file", &absolute, "..", "link"] {
        let changes = [
            put(Kind::Directory, path, ""),
            put(Kind::HardLink, "new", path),
            put(Kind::File, path, ""),
            put(Kind::Fifo, path, ""),
            Change::SetAside {
                path: path.into(),
                number: 0,
            },
            Change::Remove(path.into()),
        ];
        for change in changes {
            let mut bytes = Vec::new();
            let mut output = Sender::new(&mut bytes).unwrap();
            output.send(&Begin::default()).unwrap();
            output.send(&change).and_then(|()| output.flush()).unwrap();
            drop(output);
            let link = Link {
                input: &mut &*bytes,
                output: &mut io::sink(),
                progress: &Progress::default(),
            };
            let result = Destination::default().pass(Target { root, state }, link);
            let was_applied = matches!(result, Err(CopyError::Interrupted));
            // Nothing is below a symbolic link, so there is nothing to remove.
            let is_absent = matches!(change, Change::Remove(_)) && path == "link/file";
            assert!(!was_applied || path == "link" || is_absent, "{change:?}");
        }
    }
    let after = copy.from.join("file").metadata().unwrap();
    assert_eq!(listing::seal(&after), listing::seal(&before));
    assert_ne!(copy.from.metadata().unwrap().mode() & 0o777, 0);
}

#[test]
fn a_full_destination_fails_the_pass_and_a_volume_may_fill_its_own_file_system() {
    if !is_root() {
        return;
    }
    let mut copy = Fixture::new();
    let small = copy.directory.path().join("to");
    rustix::mount::mount("tmpfs", &small, "tmpfs", MountFlags::empty(), c"size=2m").unwrap();
    fs::create_dir(&copy.to).unwrap();
    copy.write("file", noise(3 << 20));
    let full = copy.attempt(Pass::Live).destination;
    copy.write("file", noise(31 * BLOCK));
    let fitting = copy.attempt(Pass::Final).destination;
    // On the node's own file system, the same file would use the reserve.
    fs::remove_file(copy.to.join("file")).unwrap();
    (copy.state, copy.source) = (small.clone(), Source::default());
    let refused = copy.attempt(Pass::Live).destination;
    let has_begun = copy.to.join("file").exists();
    rustix::mount::unmount(&small, UnmountFlags::DETACH).unwrap();
    for result in [full, refused] {
        assert!(
            matches!(&result, Err(CopyError::Files(it)) if it.is_disk_full()),
            "{result:?}"
        );
    }
    assert!(fitting.is_ok() && !has_begun, "{fitting:?}");
}
