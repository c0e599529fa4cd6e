//! Random changes of a tree between and during passes, with restarts and broken connections.

use std::{
    fs::{self, File, Permissions},
    io,
    os::unix::fs::{FileExt as _, PermissionsExt as _, symlink},
    path::{Path, PathBuf},
    sync::atomic::{AtomicBool, Ordering::Relaxed},
    time::{Duration, UNIX_EPOCH},
};

use proptest::{collection::vec, prelude::*};
use rustix::fs::{CWD, FileType, Mode, RenameFlags, XattrFlags};

use super::harness::{Fixture, cut_after, noise};
use crate::volume::copy::{CopyError, Destination, Pass, Source, blocks::BLOCK, editor::punch};

#[derive(Clone, Debug)]
pub(crate) enum Edit {
    Write {
        offset: u64,
        length: usize,
    },
    /// Keeps the size and the modification time.
    Overwrite,
    Truncate(u64),
    Punch(u64),
    Remove,
    Directory,
    Symlink,
    Fifo,
    Rename(PathBuf),
    Exchange(PathBuf),
    HardLink(PathBuf),
    Mode(u32),
    Time(u64),
    Xattr(Option<u8>),
}

#[derive(Clone, Debug)]
enum Fault {
    None,
    RestartSource,
    RestartDestination,
    CutAfter(usize),
}

pub(crate) type Edits = Vec<(PathBuf, Edit)>;

/// Few names, so that edits meet. `a.` sorts between `a` and `a/a` as plain text.
fn path() -> impl Strategy<Value = PathBuf> {
    let name = || prop::sample::select(vec!["a", "a.", "b"]);
    prop_oneof![3 => vec(name(), 1), 2 => vec(name(), 2), 1 => vec(name(), 3)]
        .prop_map(PathBuf::from_iter)
}

pub(crate) fn edits(most: usize) -> impl Strategy<Value = Edits> {
    let offset = || {
        prop_oneof![
            0..4 * BLOCK as u64,
            (0..4_u64).prop_map(|n| n * BLOCK as u64)
        ]
    };
    let edit = prop_oneof![
        6 => (offset(), 0..2 * BLOCK).prop_map(|(offset, length)| Edit::Write { offset, length }),
        1 => Just(Edit::Overwrite),
        1 => offset().prop_map(Edit::Truncate),
        1 => offset().prop_map(Edit::Punch),
        2 => Just(Edit::Remove),
        2 => Just(Edit::Directory),
        1 => prop_oneof![Just(Edit::Symlink), Just(Edit::Fifo)],
        3 => path().prop_map(Edit::Rename),
        2 => path().prop_map(Edit::Exchange),
        3 => path().prop_map(Edit::HardLink),
        1 => (0..0o100_u32).prop_map(|mode| Edit::Mode(0o700 | mode)),
        1 => (0..1_u64 << 60).prop_map(Edit::Time),
        1 => any::<Option<u8>>().prop_map(Edit::Xattr),
    ];
    vec((path(), edit), 0..most)
}

fn fault() -> impl Strategy<Value = Fault> {
    prop_oneof![
        6 => Just(Fault::None),
        1 => Just(Fault::RestartSource),
        1 => Just(Fault::RestartDestination),
        2 => (0..3 * BLOCK).prop_map(Fault::CutAfter),
    ]
}

pub(crate) fn apply(root: &Path, (path, edit): &(PathBuf, Edit)) -> io::Result<()> {
    let path = root.join(path);
    let open = || {
        File::options()
            .read(true)
            .write(true)
            .create(true)
            .truncate(false)
            .open(&path)
    };
    fs::create_dir_all(path.parent().unwrap())?;
    match edit {
        Edit::Write { offset, length } => open()?.write_all_at(&noise(*length), *offset),
        Edit::Overwrite => {
            let (file, before) = (open()?, path.metadata()?);
            file.write_all_at(&noise(before.len().min(9) as usize), 0)?;
            file.set_modified(before.modified()?)
        }
        Edit::Truncate(size) => open()?.set_len(*size),
        Edit::Punch(offset) => punch(&open()?, *offset, 0),
        Edit::Remove => fs::remove_file(&path).or_else(|_| fs::remove_dir_all(&path)),
        Edit::Directory => fs::create_dir(&path),
        Edit::Symlink => symlink("missing/target", &path),
        Edit::Fifo => Ok(rustix::fs::mknodat(
            CWD,
            &path,
            FileType::Fifo,
            Mode::RWXU,
            0,
        )?),
        // Repeated moves can nest directories beyond the limit of a copy.
        Edit::Rename(_) | Edit::Exchange(_) if depth(root) > 32 => Ok(()),
        Edit::Rename(to) => fs::rename(&path, root.join(to)),
        Edit::Exchange(with) => Ok(rustix::fs::renameat_with(
            CWD,
            &path,
            CWD,
            root.join(with),
            RenameFlags::EXCHANGE,
        )?),
        Edit::HardLink(to) if path.is_file() => fs::hard_link(&path, root.join(to)),
        Edit::HardLink(_) => Ok(()),
        Edit::Mode(mode) => fs::set_permissions(&path, Permissions::from_mode(*mode)),
        Edit::Time(time) => open()?.set_modified(UNIX_EPOCH + Duration::from_nanos(*time)),
        Edit::Xattr(None) => Ok(rustix::fs::removexattr(&path, "user.a")?),
        Edit::Xattr(Some(value)) => Ok(rustix::fs::setxattr(
            &path,
            "user.a",
            &[*value],
            XattrFlags::empty(),
        )?),
    }
}

fn depth(path: &Path) -> usize {
    let entries = path.read_dir().into_iter().flatten().flatten();
    entries.map(|it| 1 + depth(&it.path())).max().unwrap_or(0)
}

/// Many random edits are impossible, such as writing to a directory.
pub(crate) fn apply_all(root: &Path, edits: &Edits) {
    edits.iter().for_each(|edit| drop(apply(root, edit)));
}

/// Runs a live pass while another thread repeats `edits`.
fn live_pass(copy: &mut Fixture, edits: &Edits, fault: &Fault) {
    let mut limit = usize::MAX;
    match fault {
        Fault::None => {}
        Fault::RestartSource => copy.source = Source::default(),
        Fault::RestartDestination => copy.destination = Destination::default(),
        Fault::CutAfter(bytes) => limit = *bytes,
    }
    let (root, is_done) = (copy.from.clone(), AtomicBool::new(false));
    let outcome = std::thread::scope(|scope| {
        scope.spawn(|| {
            let repeated = edits.iter().cycle().take_while(|_| !is_done.load(Relaxed));
            repeated
                .take(2000)
                .for_each(|edit| drop(apply(&root, edit)));
        });
        let outcome = copy.run(
            Pass::Live,
            &mut cut_after(limit),
            &mut cut_after(usize::MAX),
        );
        is_done.store(true, Relaxed);
        outcome
    });
    match (outcome.source, outcome.destination) {
        (Ok(()), Ok(_)) if edits.is_empty() => copy.assert_equal(),
        (Ok(()), Ok(_)) => {}
        (Err(CopyError::Interrupted), Ok(_) | Err(CopyError::Interrupted))
            if outcome.sent == limit => {}
        other => panic!("{other:?}"),
    }
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: if fleet_testing::long_run() { 400 } else { 40 },
        max_shrink_time: 20_000,
        ..ProptestConfig::default()
    })]

    #[test]
    fn the_destination_equals_the_source_after_the_final_pass(
        rounds in vec((edits(16), prop_oneof![Just(Vec::new()), edits(8)], fault()), 0..5),
        last in edits(12),
    ) {
        let mut copy = Fixture::new();
        for (before, during, fault) in &rounds {
            apply_all(&copy.from, before);
            live_pass(&mut copy, during, fault);
        }
        apply_all(&copy.from, &last);
        copy.pass(Pass::Final);
        copy.assert_equal();
    }
}
