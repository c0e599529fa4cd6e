use std::{
    collections::BTreeMap,
    fs,
    io::{self, BufRead as _, BufReader, Write as _},
    os::unix::net::UnixStream,
    path::{Path, PathBuf},
    process::{Command, Stdio},
    sync::{
        Mutex, MutexGuard,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    thread,
    time::{Duration, Instant},
};

use proptest::{collection::vec, prelude::*};

use super::{
    super::{
        CopyError, Link, Target,
        blocks::BLOCK,
        tests::{
            harness::{cut_after, describe, noise, run_side},
            property::{Edit, Edits, apply, edits},
        },
    },
    MirrorDestination, MirrorSource, Users, begin_from, close,
};

type Trees = [BTreeMap<PathBuf, String>; 2];

/// A mirror of two volumes.
struct Fixture {
    from: [PathBuf; 2],
    to: [PathBuf; 2],
    source: MirrorSource,
    destination: MirrorDestination,
    /// The sources at the instant of each round.
    instants: Vec<Trees>,
    pids: Vec<u32>,
    max_pause: Duration,
    directory: tempfile::TempDir,
}

/// A writer that holds `lock` for each edit.
struct Writer<'a> {
    lock: &'a Mutex<()>,
    held: Option<MutexGuard<'a, ()>>,
    roots: &'a [PathBuf; 2],
    pids: &'a [u32],
    frozen: Option<Trees>,
    fails_to_thaw: bool,
}

impl Users for Writer<'_> {
    fn pids(&mut self) -> io::Result<Vec<u32>> {
        Ok(self.pids.to_vec())
    }

    fn freeze(&mut self) -> io::Result<Instant> {
        self.held = Some(self.lock.lock().unwrap());
        if std::mem::take(&mut self.fails_to_thaw) {
            self.held = None;
        }
        self.frozen = self.held.is_some().then(|| trees(self.roots));
        Ok(Instant::now())
    }

    fn thaw(&mut self) -> io::Result<()> {
        let held = self.held.take().map(drop);
        held.ok_or_else(|| io::Error::other("the freeze ended early"))
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fault {
    None,
    RestartSource,
    RestartDestination,
    CutAfter(usize),
    /// Stops the destination after this many steps, which can be within its journal.
    Crash(u64),
    EarlyThaw,
    /// The users have stopped.
    Shutdown,
}

struct Outcome {
    result: Result<(), CopyError>,
    has_frozen: bool,
    sent: usize,
    /// Of the source, without those in a pause.
    steps: u64,
}

fn trees(roots: &[PathBuf; 2]) -> Trees {
    roots.each_ref().map(|it| describe(it))
}

fn targets(roots: &[PathBuf; 2]) -> [Target<'_>; 2] {
    roots.each_ref().map(|root| Target {
        root,
        state: root.parent().unwrap(),
    })
}

impl Fixture {
    fn new() -> Self {
        let directory = tempfile::tempdir().unwrap();
        let create = |name: &str| {
            let root = directory.path().join(name).join("data");
            fs::create_dir_all(&root).unwrap();
            root
        };
        Self {
            from: ["a", "b"].map(create),
            to: ["copy-a", "copy-b"].map(create),
            source: MirrorSource::default(),
            destination: MirrorDestination::default(),
            instants: Vec::new(),
            pids: Vec::new(),
            max_pause: Duration::from_hours(1),
            directory,
        }
    }

    /// Runs a round while another thread repeats `during`.
    fn round(&mut self, during: &Edits, fault: Fault) -> Outcome {
        let (mut limit, mut last_step) = (usize::MAX, None);
        match fault {
            Fault::RestartSource => self.source = MirrorSource::default(),
            Fault::RestartDestination => self.destination = MirrorDestination::default(),
            Fault::CutAfter(bytes) => limit = bytes,
            Fault::Crash(steps) => last_step = Some(steps),
            Fault::None | Fault::EarlyThaw | Fault::Shutdown => {}
        }
        let (lock, is_done, before) = (Mutex::new(()), AtomicBool::new(false), trees(&self.from));
        let mut users = Writer {
            lock: &lock,
            held: None,
            roots: &self.from,
            pids: &self.pids,
            frozen: None,
            fails_to_thaw: fault == Fault::EarlyThaw,
        };
        let (until, (near, far)) = (self.instants.len() as u64, UnixStream::pair().unwrap());
        let receive = |link: Link<'_>| {
            let (progress, has_ended) = (link.progress, AtomicBool::new(false));
            thread::scope(|scope| {
                scope.spawn(|| {
                    while last_step.is_some() && !has_ended.load(Relaxed) {
                        if Some(progress.steps.load(Relaxed)) >= last_step {
                            return progress.cancel();
                        }
                        thread::yield_now();
                    }
                });
                let result = self.destination.round(&targets(&self.to), until, link);
                has_ended.store(true, Relaxed);
                result
            })
        };
        let (sent, bytes, progress, received) = thread::scope(|scope| {
            scope.spawn(|| {
                let repeated = during.iter().cycle().take_while(|_| !is_done.load(Relaxed));
                for (root, edit) in self.from.iter().cycle().zip(repeated.take(1000)) {
                    let _held = lock.lock().unwrap();
                    drop(apply(root, edit));
                }
            });
            let receiving = scope.spawn(|| run_side(far, &mut cut_after(usize::MAX), receive).0);
            let send = |link: Link<'_>| {
                (self.source).round(
                    &targets(&self.from),
                    (fault != Fault::Shutdown).then_some(&mut users as &mut dyn Users),
                    self.max_pause,
                    link,
                )
            };
            let (sent, bytes, progress) = run_side(near, &mut cut_after(limit), send);
            is_done.store(true, Relaxed);
            (sent, bytes, progress, receiving.join().unwrap())
        });
        let has_frozen = users.frozen.is_some();
        self.instants.push(users.frozen.take().unwrap_or(before));
        Outcome {
            result: sent.and(received),
            has_frozen,
            sent: bytes,
            steps: progress.steps.load(Relaxed),
        }
    }

    fn quiet_round(&mut self) -> Outcome {
        let outcome = self.round(&Vec::new(), Fault::None);
        outcome.result.as_ref().unwrap();
        assert_eq!(trees(&self.to), trees(&self.from));
        outcome
    }

    /// Returns the round that the copies equal.
    fn close(&self) -> Option<usize> {
        let round = close(&targets(&self.to)).unwrap()? as usize;
        assert_eq!(trees(&self.to), self.instants[round]);
        Some(round)
    }
}

fn write(root: &Path, name: &str, content: impl AsRef<[u8]>) {
    fs::create_dir_all(root.join(name).parent().unwrap()).unwrap();
    fs::write(root.join(name), content).unwrap();
}

#[test]
fn the_cost_of_a_round_does_not_depend_on_the_files_that_have_not_changed() {
    let mut it = Fixture::new();
    (0..2000).for_each(|n| write(&it.from[0], &format!("uploads/{}/{n}", n % 20), noise(100)));
    write(&it.from[1], "database", noise(32 * BLOCK));
    assert!(it.quiet_round().steps > 2000);

    let idle = it.quiet_round();
    assert_eq!((idle.has_frozen, idle.steps), (false, 0));

    write(&it.from[0], "uploads/7/new", "new");
    fs::remove_file(it.from[0].join("uploads/3/3")).unwrap();
    let database = fs::File::options()
        .write(true)
        .open(it.from[1].join("database"));
    database.unwrap().write_all(b"changed").unwrap();
    let changed = it.quiet_round();
    assert!(
        changed.has_frozen && changed.steps < 200,
        "{}",
        changed.steps
    );
    assert!(changed.sent < 2 * BLOCK, "{}", changed.sent);
}

#[test]
fn writes_to_a_mapping_are_copied_although_they_cause_no_event() {
    // It is Python because a mapping needs unsafe code in Rust.
    let script = "import mmap, sys
file = open(sys.argv[1], 'r+b')
page = mmap.mmap(file.fileno(), 0)
for line in sys.stdin.buffer:
    page[:len(line)] = line
    print(flush=True)";
    let mut it = Fixture::new();
    write(&it.from[0], "db/with space", [0; 100]);
    let mut python = Command::new("/usr/bin/python3");
    python
        .args(["-I", "-c", script])
        .arg(it.from[0].join("db/with space"));
    let mut python = python
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let mut done = BufReader::new(python.stdout.take().unwrap()).lines();
    it.pids = vec![python.id()];
    for text in ["first\n", "second\n", "third\n"] {
        python
            .stdin
            .as_mut()
            .unwrap()
            .write_all(text.as_bytes())
            .unwrap();
        done.next().unwrap().unwrap();
        assert!(it.quiet_round().has_frozen);
    }
    assert!(!it.quiet_round().has_frozen);
    drop(python.stdin.take());
    python.wait().unwrap();
}

#[test]
fn a_round_that_would_pause_too_long_leaves_the_one_before() {
    let mut it = Fixture::new();
    write(&it.from[0], "table", "old");
    it.quiet_round();
    let mut table = fs::File::create(it.from[0].join("table")).unwrap();
    table.write_all(b"new").unwrap();
    (it.pids, it.max_pause) = (vec![std::process::id()], Duration::ZERO);
    let result = it.round(&Vec::new(), Fault::None).result;
    assert!(matches!(result, Err(CopyError::TooBusy(_))), "{result:?}");
    assert_eq!(it.close(), Some(0));
}

#[test]
fn a_copy_that_another_program_has_changed_equals_no_instant_until_it_is_repaired() {
    let mut it = Fixture::new();
    write(&it.from[0], "table", noise(2 * BLOCK));
    it.quiet_round();
    write(&it.to[0], "table", noise(2 * BLOCK));
    let table = fs::File::options()
        .write(true)
        .open(it.from[0].join("table"));
    table.unwrap().write_all(b"new").unwrap();
    let result = it.round(&Vec::new(), Fault::None).result;
    assert!(matches!(result, Err(CopyError::Mismatch(_))), "{result:?}");
    assert_eq!(it.close(), None);
    it.quiet_round();
    assert_eq!(it.close(), Some(2));
    assert!(!it.directory.path().join("copy-a/journal").exists());
}

/// Returns a mirror with a file of 100 blocks, whose change time has become trustworthy.
fn with_settled_file() -> Fixture {
    let mut it = Fixture::new();
    write(&it.from[0], "database", noise(100 * BLOCK));
    let deadline = Instant::now() + Duration::from_secs(60);
    loop {
        fs::File::options()
            .write(true)
            .open(it.from[0].join("database"))
            .unwrap();
        let round = it.quiet_round();
        if round.steps < 100 && !round.has_frozen {
            return it;
        }
        assert!(
            Instant::now() < deadline,
            "a file that is only opened is read in each round"
        );
    }
}

fn is_on_tmpfs() -> bool {
    let is =
        super::super::source::is_tmpfs(&fs::File::open(std::env::temp_dir()).unwrap()).unwrap();
    if is {
        fleet_testing::skip("the temporary directory is a tmpfs");
    }
    is
}

#[test]
fn a_file_that_was_opened_is_read_only_if_a_short_mapping_has_changed_it() {
    if is_on_tmpfs() {
        return;
    }
    let mut it = with_settled_file();
    let script =
        "import mmap, sys; file = open(sys.argv[1], 'r+b'); mmap.mmap(file.fileno(), 0)[0] ^= 1";
    let python = Command::new("/usr/bin/python3")
        .args(["-I", "-c", script])
        .arg(it.from[0].join("database"))
        .status();
    assert!(python.unwrap().success());
    assert!(it.quiet_round().has_frozen);
}

#[test]
fn a_new_mode_is_copied_without_reading_the_file() {
    use std::os::unix::fs::PermissionsExt as _;
    if is_on_tmpfs() {
        return;
    }
    let mut it = with_settled_file();
    fs::set_permissions(
        it.from[0].join("database"),
        fs::Permissions::from_mode(0o604),
    )
    .unwrap();
    assert!(it.quiet_round().steps < 100);
    assert_eq!(
        it.to[0]
            .join("database")
            .metadata()
            .unwrap()
            .permissions()
            .mode()
            & 0o777,
        0o604
    );
}

#[test]
fn the_round_after_a_failure_reads_only_what_has_changed() {
    if is_on_tmpfs() {
        return;
    }
    let mut it = with_settled_file();
    write(&it.from[0], "upload", noise(8 * BLOCK));
    it.round(&Vec::new(), Fault::CutAfter(BLOCK))
        .result
        .unwrap_err();
    // Without users, a round has one part, however slow the machine is.
    let next = it.round(&Vec::new(), Fault::Shutdown);
    next.result.unwrap();
    assert_eq!(trees(&it.to), trees(&it.from));
    assert!(next.steps < 100, "{}", next.steps);
}

#[test]
fn the_last_round_finds_a_write_that_caused_no_event() {
    let mut it = Fixture::new();
    write(&it.from[0], "table", "old");
    it.quiet_round();
    let outside = it.directory.path().join("link");
    fs::hard_link(it.from[0].join("table"), &outside).unwrap();
    fs::write(&outside, "new").unwrap();
    fs::remove_file(outside).unwrap();
    it.round(&Vec::new(), Fault::Shutdown).result.unwrap();
    assert_eq!(trees(&it.to), trees(&it.from));
}

#[test]
fn a_former_source_stays_complete_until_it_has_received_the_difference() {
    let mut it = Fixture::new();
    write(&it.from[0], "database", noise(100 * BLOCK));
    it.quiet_round();
    std::mem::swap(&mut it.from, &mut it.to);
    begin_from(it.to[0].parent().unwrap(), 0).unwrap();
    write(&it.from[0], "upload", noise(3 * BLOCK));
    it.round(&Vec::new(), Fault::CutAfter(2 * BLOCK))
        .result
        .unwrap_err();
    assert_eq!(it.close(), Some(0));
    assert!(it.quiet_round().sent < 5 * BLOCK);
}

#[test]
fn a_round_goes_on_if_files_are_removed_during_a_freeze_that_ends_early() {
    let write = Edit::Write {
        offset: 0,
        length: 2 * BLOCK,
    };
    // An edit goes to every second volume, so an odd number of them reaches both.
    let names = || ["a", "b", "c", "d", "e"].map(PathBuf::from).into_iter();
    let edits = [write.clone(), write, Edit::Remove];
    let during = Vec::from_iter(
        edits
            .iter()
            .flat_map(|edit| names().map(|name| (name, edit.clone()))),
    );
    let mut fixture = Fixture::new();
    for _ in 0..40 {
        fixture.round(&during, Fault::EarlyThaw).result.unwrap();
        fixture.close();
    }
}

fn fault() -> impl Strategy<Value = Fault> {
    prop_oneof![
        8 => Just(Fault::None),
        1 => Just(Fault::RestartSource),
        1 => Just(Fault::RestartDestination),
        1 => Just(Fault::EarlyThaw),
        2 => (0..3 * BLOCK).prop_map(Fault::CutAfter),
        3 => (0..200_u64).prop_map(Fault::Crash),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: if fleet_testing::long_run() { 600 } else { 30 },
        max_shrink_time: 20_000,
        ..ProptestConfig::default()
    })]

    #[test]
    fn the_copies_equal_the_sources_at_one_instant_wherever_a_round_ends(
        rounds in vec((edits(24), prop_oneof![Just(Vec::new()), edits(8)], fault(), any::<bool>()), 1..8),
    ) {
        let (mut it, mut completed) = (Fixture::new(), None);
        let is_link = |it: &(PathBuf, Edit)| matches!(it.1, Edit::HardLink(_));
        for (number, (mut before, mut during, fault, closes)) in rounds.into_iter().enumerate() {
            // A write through a hard link that does not last until a round is a documented limit.
            before.sort_by_key(is_link);
            during.retain(|it| !is_link(it) && !before.iter().any(is_link));
            for (root, edit) in it.from.iter().cycle().zip(&before) {
                drop(apply(root, edit));
            }
            match it.round(&during, fault).result {
                Ok(()) => completed = Some(number),
                Err(CopyError::Interrupted) if matches!(fault, Fault::CutAfter(_) | Fault::Crash(_)) => {}
                Err(error) => panic!("{error}"),
            }
            if closes || completed == Some(number) {
                prop_assert!(it.close() >= completed);
            }
        }
        it.quiet_round();
    }
}
