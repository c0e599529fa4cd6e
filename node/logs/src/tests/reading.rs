//! Filters, cursors and tails.

use super::*;

#[test]
fn filters_apply_to_open_and_sealed_segments() {
    let mut log = Fixture::new();
    let job = Source {
        process: 2,
        release_id: "R2",
        service: "admin",
        group: "run",
        ..WEB
    };
    log.write(WEB, 1, "a\nb");
    log.write(job, 2, "c");
    log.write(BLOG, 2, "other app");
    for _ in 0..2 {
        let read = |change: fn(&mut Filter)| {
            let mut filter = match_all();
            change(&mut filter);
            log.read(filter).concat()
        };
        assert_eq!(read(|_| {}), "abc");
        assert_eq!(read(|f| f.process = Some(1)), "ab");
        assert_eq!(read(|f| f.service = "admin".into()), "c");
        assert_eq!(read(|f| f.group = "run".into()), "c");
        assert_eq!(read(|f| f.release_ids = vec!["R1".into()]), "ab");
        assert_eq!(read(|f| f.since_us = START + 2 * SECOND), "c");
        assert_eq!(read(|f| f.until_us = Some(START + 2 * SECOND)), "ab");
        assert_eq!(read(|f| f.grep = pattern("^[bc]$").ok()), "bc");
        assert_eq!(
            read(|f| f.deleted_until_us = [("R1".into(), u64::MAX)].into()),
            "c"
        );
        let groups = log.reader(match_all()).groups().unwrap();
        let groups: Vec<_> = groups
            .iter()
            .map(|g| (&*g.name, g.last_us - START))
            .collect();
        assert_eq!(groups, [("web", SECOND), ("run", 2 * SECOND)]);
        log.restart();
        log.write(
            Source {
                created_ms: 6,
                ..WEB
            },
            3,
            "environment with the same name",
        );
    }
}

#[test]
fn patterns_are_limited() {
    for text in ["(", &"a".repeat(1025), "(a{1000}){1000}"] {
        assert!(matches!(pattern(text), Err(Error::Pattern(_))));
    }
}

#[test]
fn cursors_and_tails_work_across_sealing_and_clock_steps() {
    let mut log = Fixture::new();
    assert!(tail(&mut log.reader(match_all()), 3).is_empty());
    let mut cursors = vec![Cursor::default()];
    for (second, text) in [(100, "a\nb"), (5, "c"), (6, "d\ne\nf")] {
        log.restart();
        log.write(WEB, second, text);
        let last = *cursors.last().unwrap();
        log.reader(match_all())
            .page(last, |line| cursors.push(line.cursor))
            .unwrap();
    }
    assert_eq!(cursors.len(), 7);
    let mut reader = log.reader(match_all());
    for (index, cursor) in cursors.iter_mut().enumerate() {
        assert_eq!(
            read_to_end_of_log(&mut reader, cursor).concat(),
            "abcdef"[index..]
        );
        assert_eq!(tail(&mut reader, 6 - index).concat(), "abcdef"[index..]);
    }
    assert_eq!(tail(&mut reader, 100).concat(), "abcdef");
    assert!(matches!(
        reader.tail(1, Instant::now()),
        Err(Error::Timeout)
    ));
}

#[test]
fn following_a_log_returns_each_line_once_while_segments_are_sealed() {
    let mut log = Fixture::new();
    log.set_limits(3600, 1 << 20);
    let (mut reader, mut cursor, mut lines) =
        (log.reader(match_all()), Cursor::default(), Vec::new());
    std::thread::scope(|scope| {
        let writer = scope.spawn(|| (0..400).for_each(|n| log.write(WEB, 0, &batch(n))));
        while !writer.is_finished() {
            lines.extend(read_to_end_of_log(&mut reader, &mut cursor));
        }
    });
    lines.extend(read_to_end_of_log(&mut reader, &mut cursor));
    assert!(log.files(WEB).len() > 20);
    assert!(numbers(&lines).into_iter().eq(0..20_000));
}

/// Bytes that this thread has read, as the kernel counts them.
fn kernel_bytes_read() -> Option<u64> {
    let text = std::fs::read_to_string("/proc/thread-self/io").ok()?;
    text.split_whitespace().nth(1)?.parse().ok()
}

#[test]
fn a_query_reads_only_the_segments_that_it_needs() {
    // The log grows by 10 kB per second, to 2 GB with `FLEET_LONG=1` and to 60 MB otherwise.
    let long = fleet_testing::long_run();
    let seconds = if long { 200_000 } else { 6000 };
    let mut log = Fixture::new();
    log.write(Source { process: 2, ..WEB }, 0, "job");
    (0..seconds).for_each(|second| log.write(WEB, second, &batch(second)));
    // Restart to compress the last segment. Its uncompressed size would hide needless reads in the
    // byte counts below.
    log.restart();
    log.write(WEB, seconds, &batch(seconds));
    assert!(log.size() < seconds * 10_000 / 8);
    let segment = log.files(WEB)[0].metadata().unwrap().len();

    let before = kernel_bytes_read();
    let since_us = START + (seconds - 300) * SECOND;
    let mut reader = log.reader(Filter {
        since_us,
        ..match_all()
    });
    let lines = read_to_end_of_log(&mut reader, &mut Cursor::default());
    assert!(
        numbers(&lines)
            .into_iter()
            .eq((seconds - 300) * 50..(seconds + 1) * 50)
    );
    // The lines need at most seven calls of `page`, each of which reads one or two segments.
    assert!(reader.bytes_read() < 9 * segment, "{}", reader.bytes_read());
    if let Some((before, after)) = before.zip(kernel_bytes_read()) {
        assert!((after - before).abs_diff(reader.bytes_read()) < 4096);
    }
    println!(
        "5 minutes: read {} of {} bytes",
        reader.bytes_read(),
        log.size()
    );

    let mut reader = log.reader(Filter {
        process: Some(2),
        ..match_all()
    });
    assert_eq!(
        read_to_end_of_log(&mut reader, &mut Cursor::default()),
        ["job"]
    );
    assert!(reader.bytes_read() < 2 * segment);
    let mut reader = log.reader(match_all());
    assert_eq!(tail(&mut reader, 100).len(), 100);
    assert!(reader.bytes_read() < 3 * segment);
}

#[test]
fn a_damaged_segment_is_reported_and_skipped() {
    let mut log = Fixture::new();
    log.write(WEB, 0, &batch(0));
    log.restart();
    log.write(WEB, 1, "next");
    let path = &log.files(WEB)[0];
    let mut bytes = std::fs::read(path).unwrap();
    let middle = bytes.len() / 2;
    bytes[middle] ^= 0xff;
    std::fs::write(path, bytes).unwrap();
    let notice = format!("lines are missing: {} is damaged", path.display());
    assert_eq!(log.read(match_all()), [&notice, "next"]);
}
