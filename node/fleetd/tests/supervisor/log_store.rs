//! The output of a process that is labelled with an app and environment reaches the log store
//! through the log writer.

use std::fs;
use std::time::Duration;

use fleet_logs::{Cursor, Filter, Line, LogName, Reader, Source, Store, Stream};
use fleet_supervisor::{ExitStatus, write_labels};

use super::harness::{Supervisor, eventually, id, is_alive, kill, run, sh, state, wait_for_output};

fn label(supervisor: &Supervisor, name: &str, app: &str) {
    let source = Source {
        app,
        environment: "prod",
        ..Source::default()
    };
    write_labels(&supervisor.dir.path().join("logs").join(name), source).unwrap();
}

fn read(supervisor: &Supervisor, app: &str, mut emit: impl FnMut(Line<'_>)) {
    let store = Store::new(&supervisor.dir.path().join("logs"));
    let mut reader = Reader::new(
        &store,
        &LogName::new(app, "prod").unwrap(),
        Filter::default(),
    );
    let mut page = reader.page(Cursor::default(), &mut emit).unwrap();
    while !page.at_end {
        page = reader.page(page.cursor, &mut emit).unwrap();
    }
}

/// Waits until the log of `shop` consists of these lines.
async fn wait_for_log(supervisor: &Supervisor, expected: &[&str]) {
    eventually(&format!("the log is {expected:?}"), || {
        let mut lines = Vec::new();
        read(supervisor, "shop", |line| {
            lines.push(String::from_utf8_lossy(line.text).into_owned())
        });
        lines == expected
    })
    .await;
}

fn writer(supervisor: &Supervisor) -> u32 {
    let dir = supervisor.dir.path().canonicalize().unwrap();
    let command = format!("fleetd\0log-writer\0{}/logs\0", dir.display());
    let mut all = fs::read_dir("/proc").unwrap().flatten();
    let found = all.find(|entry| {
        fs::read(entry.path().join("cmdline")).is_ok_and(|it| it == command.as_bytes())
    });
    found
        .unwrap()
        .file_name()
        .to_str()
        .unwrap()
        .parse()
        .unwrap()
}

/// Suspends the log writer until this value is dropped, to simulate a disk that does not respond.
struct StalledWriter(u32);

impl StalledWriter {
    async fn new(supervisor: &Supervisor) -> Self {
        let stalled = Self(writer(supervisor));
        kill(stalled.0, "STOP");
        eventually("the writer is stopped", || state(stalled.0) == Some('T')).await;
        stalled
    }
}

impl Drop for StalledWriter {
    fn drop(&mut self) {
        kill(self.0, "CONT");
    }
}

#[tokio::test]
async fn output_outlives_its_process_and_is_complete_after_a_shutdown() {
    let mut supervisor = Supervisor::start().await;
    label(&supervisor, "f-1", "shop");
    let init = run(&supervisor, sh("f-1.init", "printf migrated >&2")).await;
    assert_eq!(init.exit.unwrap().output, ["migrated"]);
    supervisor.client.forget(&id("f-1.init")).await.unwrap();
    let script = "trap 'echo bye; exit' TERM; sleep 1000 & echo up; wait";
    let mut spec = sh("f-1", script);
    spec.stop_grace = Duration::from_secs(30);
    supervisor.client.start(spec).await.unwrap();
    wait_for_log(&supervisor, &["migrated", "up"]).await;

    // Like systemd when it stops a unit, signal all processes at once.
    let writer = writer(&supervisor);
    kill(writer, "TERM");
    kill(supervisor.pid, "TERM");
    eventually("both have exited", || {
        !is_alive(supervisor.pid) && !is_alive(writer)
    })
    .await;
    supervisor.finished = true;
    wait_for_log(&supervisor, &["migrated", "up", "bye"]).await;
    read(&supervisor, "shop", |line| match line.text {
        b"migrated" => assert_eq!((line.source.step, line.stream), ("init", Stream::Err)),
        _ => assert_eq!((line.source.step, line.stream), ("", Stream::Out)),
    });
    // File names keep "holder", the name of the supervisor in version 0.1.0.
    let log = fs::read_to_string(supervisor.dir.path().join("logs/holder.log")).unwrap();
    assert!(!log.contains("log writer exited"), "{log}");
}

#[tokio::test]
async fn output_after_late_labelling_survives_writer_and_supervisor_crashes() {
    let mut supervisor = Supervisor::start().await;
    supervisor
        .client
        .start(sh("f-1", "echo unlabelled; exec sleep 1000"))
        .await
        .unwrap();
    wait_for_output(&supervisor, "f-1", "unlabelled").await;
    label(&supervisor, "f-1", "shop");
    // Writing to the FIFO that is the process's stdout simulates output of the process.
    let stdout = supervisor.dir.path().join("run/fifos/f-1~out");
    fs::write(&stdout, "1\n").unwrap();
    wait_for_log(&supervisor, &["1"]).await;

    let stalled = StalledWriter::new(&supervisor).await;
    run(&supervisor, sh("f-1.post-start", "echo 2")).await;
    kill(stalled.0, "KILL");
    drop(stalled);
    wait_for_log(&supervisor, &["1", "2"]).await;

    supervisor.crash().await;
    fs::write(&stdout, "3\n").unwrap();
    supervisor.recover().await;
    wait_for_log(&supervisor, &["1", "2", "3"]).await;
    supervisor.finish().await;
}

#[tokio::test]
async fn a_stalled_disk_blocks_no_process_and_drops_only_the_flood() {
    const LINES: usize = 30_000;
    let supervisor = Supervisor::start().await;
    label(&supervisor, "f-1", "shop");
    label(&supervisor, "f-2", "flood");
    run(&supervisor, sh("f-1.init", "echo before")).await;
    wait_for_log(&supervisor, &["before"]).await;

    let stalled = StalledWriter::new(&supervisor).await;
    let script = format!("yes {} 2>/dev/null | head -n {LINES}", "x".repeat(999));
    let flood = run(&supervisor, sh("f-2", &script)).await;
    assert_eq!(flood.exit.unwrap().status(), ExitStatus::Code(0));
    run(&supervisor, sh("f-1", "echo during")).await;
    drop(stalled);

    wait_for_log(&supervisor, &["before", "during"]).await;
    eventually("each line is stored or counted", || {
        let (mut stored, mut dropped) = (0, 0);
        read(&supervisor, "flood", |line| match line.stream {
            Stream::System => {
                let (count, _) = str::from_utf8(line.text).unwrap().split_once(' ').unwrap();
                dropped += count.parse::<usize>().unwrap();
            }
            _ => stored += 1,
        });
        dropped > 0 && stored + dropped == LINES
    })
    .await;
    supervisor.finish().await;
}
