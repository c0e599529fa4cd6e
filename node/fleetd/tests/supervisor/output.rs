//! The supervisor starts processes and logs their output. The log is bounded and ordered, and
//! output never blocks the supervisor.

use std::fs;

use fleet_supervisor::{ExitStatus, Phase};

use super::harness::{Supervisor, TIMEOUT, id, run, sh, wait_for_output};

#[tokio::test]
async fn a_note_joins_the_output_of_its_process() {
    let supervisor = Supervisor::start().await;
    let process = sh("f-1", "exec sleep 1000");
    supervisor.client.start(process).await.unwrap();
    let note = supervisor.client.note(id("f-1"), "emptied a.log".into());
    note.await.unwrap();
    let words = wait_for_output(&supervisor, "f-1", "err fleet:").await;
    assert_eq!(words, "emptied a.log");
    supervisor.finish().await;
}

#[tokio::test]
async fn stdout_and_stderr_are_logged_with_time_and_stream_name() {
    let supervisor = Supervisor::start().await;
    run(
        &supervisor,
        sh("f-1", "echo one; echo two >&2; printf three"),
    )
    .await;
    let lines = supervisor.tail("f-1", 10);
    let mut texts: Vec<&str> = lines
        .iter()
        .map(|line| line.split_once(' ').unwrap().1)
        .collect();
    // The order between two streams is not defined.
    texts.sort_unstable();
    assert_eq!(texts, ["err two", "out one", "out three"]);
    assert!(
        lines
            .iter()
            .all(|line| line.split_once(' ').unwrap().0.ends_with('Z'))
    );
    supervisor.finish().await;
}

#[tokio::test]
async fn rotation_keeps_the_newest_output() {
    let supervisor = Supervisor::start().await;
    // 11 MB of text, plus a time stamp on each line, cause several rotations.
    let exit = run(&supervisor, sh("f-1", "seq 1 1500000"))
        .await
        .exit
        .unwrap();
    assert_eq!(exit.status(), ExitStatus::Code(0));
    assert_eq!(exit.output.last().unwrap(), "1500000");
    let dir = supervisor.dir.path().join("logs/f-1");
    let sizes: Vec<u64> = fs::read_dir(&dir)
        .unwrap()
        .map(|f| f.unwrap().metadata().unwrap().len())
        .collect();
    assert_eq!(sizes.len(), 2);
    assert!(sizes.iter().all(|size| *size <= 4 << 20), "{sizes:?}");
    let tail = supervisor.tail("f-1", 1000);
    let numbers: Vec<u32> = tail
        .iter()
        .map(|line| line.rsplit(' ').next().unwrap().parse().unwrap())
        .collect();
    assert_eq!(numbers, (1_499_001..=1_500_000).collect::<Vec<_>>());
    supervisor.client.forget(&id("f-1")).await.unwrap();
    assert!(!dir.exists());
    supervisor.finish().await;
}

#[tokio::test]
async fn a_process_can_open_dev_stderr() {
    let supervisor = Supervisor::start().await;
    let mut spec = sh("f-1", "echo once more > /dev/stderr");
    if supervisor.capabilities.own_uids {
        spec.user = Some(fleet_supervisor::User {
            uid: 700_001,
            gid: 700_001,
        });
    }
    let exit = run(&supervisor, spec).await.exit.unwrap();
    assert_eq!(exit.output, ["once more"]);
    supervisor.finish().await;
}

#[tokio::test]
async fn endless_output_does_not_delay_an_exit() {
    let supervisor = Supervisor::start().await;
    let sleeper = sh("f-1", "exec sleep 1000");
    supervisor.client.start(sleeper).await.unwrap();
    // A writer outside the process tree, like a process that escaped on a machine without cgroups.
    let output = fs::File::options()
        .read(true)
        .write(true)
        .open(supervisor.dir.path().join("run/fifos/f-1~out"))
        .unwrap();
    let mut unrelated = std::process::Command::new("yes")
        .stdout(output)
        .spawn()
        .unwrap();
    wait_for_output(&supervisor, "f-1", "out y").await;
    let f_1 = id("f-1");
    let killed = tokio::time::timeout(TIMEOUT, supervisor.client.kill(&f_1)).await;
    // Kill the writer before asserting, in case it is blocking the supervisor.
    unrelated.kill().unwrap();
    unrelated.wait().unwrap();
    assert_eq!(
        killed.expect("the kill timed out").unwrap().phase,
        Phase::Exited
    );
    supervisor.finish().await;
}
