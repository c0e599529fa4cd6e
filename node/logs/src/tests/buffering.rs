//! Splitting output into lines, and the queue in front of the log writer.

use super::*;

#[test]
fn lines_do_not_depend_on_the_size_of_reads() {
    let (longest, euros) = ("x".repeat(MAX_LINE), "€".repeat(MAX_LINE / 3));
    let input = format!("one\n\ntwo\r\n{longest}\n{longest}y\n{euros}€\nrest");
    for size in [7, MAX_LINE - 1, MAX_LINE, MAX_LINE + 1, input.len()] {
        let (mut splitter, mut lines) = (Splitter::default(), Vec::new());
        for bytes in input.as_bytes().chunks(size) {
            splitter.push(bytes, |runs| {
                // Each run is one or more complete lines.
                for text in runs {
                    assert!(text.len() <= MAX_LINE);
                    lines.extend(
                        record("", 0, str::from_utf8(text).unwrap())
                            .lines()
                            .map(Vec::from),
                    );
                }
            });
        }
        let expected = ["one", "", "two", &longest, &longest, "y", &euros, "€"];
        assert_eq!(lines, expected.map(str::as_bytes), "{size}");
        assert!(splitter.has_partial_line());
    }
}

#[test]
fn release_and_app_names_cannot_break_a_record_or_a_path() {
    let release_name = &"a\tb\n".repeat(10_000);
    let text = Source {
        release_name,
        ..WEB
    }
    .to_string();
    let bytes = record(&text, 0, &"x".repeat(MAX_LINE)).encode();
    assert!(bytes.len() <= MAX_RECORD);
    assert_eq!(
        Source::parse(Record::decode(&bytes).unwrap().source)
            .unwrap()
            .group,
        "web"
    );
    for app in ["", "..", "a/b", "a.b", "a b"] {
        assert_eq!(LogName::new(app, "prod"), None);
    }
}

#[test]
fn floods_neither_displace_nor_delay_a_quiet_environment() {
    let (mut queue, now, text) = (Queue::default(), Instant::now(), batch(0));
    for app in ["a", "b", "c", "d", "e", "f"] {
        let source = Source { app, ..WEB }.to_string();
        (0..2000).for_each(|_| queue.push(&record(&source, 0, &text), now));
    }
    queue.push(&record(&WEB.to_string(), 0, "quiet"), now);
    let (mut sent, mut before_quiet) = (0, None);
    while !queue.is_empty() {
        // A slow writer takes one record at a time.
        let mut has_capacity = true;
        queue.send(|bytes| {
            if has_capacity {
                before_quiet = before_quiet.or(bytes.ends_with(b"quiet").then_some(sent));
                sent += bytes.len();
            }
            std::mem::take(&mut has_capacity)
        });
    }
    assert!(before_quiet.unwrap() < 6 * MAX_RECORD);
    // The queue buffers about 64 MiB in total and drops the rest.
    assert!(sent < 65 << 20);
}

#[test]
fn lines_over_the_rate_limit_are_dropped_and_counted_in_a_notice() {
    let (mut queue, now) = (Queue::default(), Instant::now());
    let (source, text) = (WEB.to_string(), batch(0));
    let mut sent = Vec::new();
    let mut send = |bytes: &[u8]| {
        sent.push(Record::decode(bytes).unwrap().text.to_vec());
        true
    };
    for _ in 0..4000 {
        queue.push(&record(&source, 0, &text), now);
        queue.send(&mut send);
    }
    let later = queue.report_at().unwrap();
    queue.report_drops(START, later);
    queue.push(&record(&source, 1, &text), later);
    queue.send(send);
    assert_eq!(sent.pop().unwrap(), text.as_bytes());
    let notice = String::from_utf8(sent.pop().unwrap()).unwrap();
    // Each record is a `batch` of 50 lines.
    let dropped = (4000 - sent.len()) * 50;
    assert!(
        notice.starts_with(&format!("{dropped} lines dropped: the environment")),
        "{notice}"
    );
    assert_eq!(queue.report_at(), None);
}
