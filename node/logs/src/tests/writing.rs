//! Crashes, retention, full disks and the import of old files.

use std::fs;
use std::time::SystemTime;

use super::*;

#[test]
fn a_torn_write_loses_only_its_record() {
    for (cut, zeros) in [(1, 0), (4, 4096), (30, 0), (50, 50)] {
        let mut log = Fixture::new();
        log.write(WEB, 0, "kept");
        log.write(WEB, 1, "torn");
        let mut cursor = Cursor::default();
        read_to_end_of_log(&mut log.reader(match_all()), &mut cursor);
        let file = fs::File::options()
            .write(true)
            .open(&log.files(WEB)[0])
            .unwrap();
        file.set_len(log.size() - cut).unwrap();
        file.set_len(log.size() + zeros).unwrap();
        assert_eq!(log.read(match_all()), ["kept"]);
        log.restart();
        log.write(WEB, 2, "new");
        assert_eq!(log.read(match_all()), ["kept", "new"]);
        assert_eq!(
            read_to_end_of_log(&mut log.reader(match_all()), &mut cursor),
            ["new"]
        );
    }
}

#[test]
fn a_crash_while_sealing_repeats_no_line() {
    let mut log = Fixture::new();
    log.write(WEB, 0, "a");
    let records = fs::read(&log.files(WEB)[0]).unwrap();
    segment::write_sealed(&log.store.dir(&web_log_name()), START, &records).unwrap();
    assert_eq!(log.read(match_all()), ["a"]);
    log.restart();
    log.write(WEB, 1, "b");
    assert_eq!(log.read(match_all()), ["a", "b"]);
    assert_eq!(log.files(WEB).len(), 2);
}

#[test]
fn the_size_limit_keeps_the_newest_lines() {
    let mut log = Fixture::new();
    log.set_limits(3600, 1 << 20);
    log.write(BLOG, 0, "unaffected");
    // A batch is 50 numbered lines.
    for number in 0..2500 {
        log.write(WEB, 0, &batch(number));
    }
    assert!((3 << 18..=1 << 20).contains(&log.size()), "{}", log.size());
    let kept = numbers(&log.read(match_all()));
    assert!(kept[0] > 0 && (kept[0]..2500 * 50).eq(kept));
    log.set_limits(3600, 1 << 18);
    assert!(log.size() < 1 << 19);
    assert_eq!(log.files(BLOG).len(), 1);
}

#[test]
fn old_lines_are_deleted_also_without_new_ones() {
    let mut log = Fixture::new();
    log.set_limits(80, 1 << 30);
    for second in [0, 30, 60, 90] {
        log.write(WEB, second, &second.to_string());
    }
    let mut cursor = Cursor::default();
    assert_eq!(
        read_to_end_of_log(&mut log.reader(match_all()), &mut cursor),
        ["30", "60", "90"]
    );
    // The age of the open segment is that of its file.
    log.store
        .prune_all(micros(SystemTime::now()) + 100 * SECOND)
        .unwrap();
    assert_eq!(log.size(), 0);
    log.write(WEB, 91, "new");
    assert_eq!(
        read_to_end_of_log(&mut log.reader(match_all()), &mut cursor),
        ["new"]
    );
}

#[test]
fn logs_of_deleted_environments_are_deleted() {
    let mut log = Fixture::new();
    log.set_limits(3600, 1 << 30);
    // `set_limits` has put only the environment of WEB into the list of environments. The log of an
    // environment that was never listed is kept for an hour, because it may be newer than the list.
    log.write(WEB, 0, "listed before");
    log.write(BLOG, 0, "newer than the list");
    let now = micros(SystemTime::now());
    log.store.set_retention(&[].into(), now).unwrap();
    assert_eq!(log.store.names().unwrap(), [BLOG.log_name().unwrap()]);
    log.store
        .set_retention(&[].into(), now + 7200 * SECOND)
        .unwrap();
    assert_eq!(log.store.names().unwrap(), []);
}

#[test]
fn with_little_space_the_largest_log_shrinks() {
    let mut log = Fixture::new();
    for second in 0..4 {
        log.restart();
        log.write(BLOG, second, &batch(second));
    }
    log.space = Space::Low;
    log.write(WEB, 5, "a");
    log.restart();
    log.write(WEB, 6, "b");
    assert_eq!(log.read(match_all()), ["a", "b"]);
    assert_eq!(log.files(BLOG).len(), 3);
}

#[test]
fn lines_that_cannot_be_written_are_counted() {
    let mut log = Fixture::new();
    fs::write(log.store.root(), "not a directory").unwrap();
    log.write(WEB, 0, "a\nb");
    let source = WEB.to_string();
    let mut notice = record(&source, 0, "40 lines dropped: earlier");
    notice.stream = Stream::System;
    log.writer.append(&notice.encode(), Space::Enough);
    assert!(!log.writer.sync(START, Space::Enough));
    fs::remove_file(log.store.root()).unwrap();
    assert!(!log.writer.sync(START, Space::Full));
    assert!(log.writer.sync(START, Space::Enough));
    log.write(WEB, 1, "c");
    let notice = "42 lines dropped: the disk of the node was full or not writable";
    assert_eq!(log.read(match_all()), [notice, "c"]);
}

#[test]
fn text_files_are_imported_in_order_before_newer_lines() {
    let mut log = Fixture::new();
    log.write(WEB, 0, "d");
    let files = [
        (
            1,
            "2020-09-13T12:00:01.000Z out a a\ngarbage\n2020-09-13T12:00:03.000Z err c\n",
        ),
        (2, "2020-09-13T12:00:02.000Z out b\n2020-09-13T12:"),
    ];
    // The second round simulates an import that is repeated after a crash.
    for _ in 0..2 {
        let files = files.map(|(process, text)| {
            let path = log.dir.path().join(process.to_string());
            fs::write(&path, text).unwrap();
            (
                path,
                Source {
                    process,
                    created_ms: 0,
                    ..WEB
                }
                .to_string(),
            )
        });
        log.store.import(&web_log_name(), &files).unwrap();
        assert_eq!(log.read(match_all()), ["a a", "b", "c", "d"]);
        assert!(!files[0].0.exists());
    }
    // Imported lines do not record when their environment was created (`created_ms` is 0). An
    // environment of the same name that was created after they were written must not see them.
    assert!(
        log.read(Filter {
            created_ms: START / 1000,
            ..match_all()
        })
        .is_empty()
    );
}
