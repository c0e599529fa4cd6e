//! Processes survive a crash of the supervisor, and the next supervisor adopts them through its
//! record files.

use std::{fs, time::Duration};

use fleet_supervisor::{ExitStatus, Phase, Record, Restart};
use fleet_wire::Wire as _;

use super::harness::{
    Supervisor, event, eventually, exited, id, info, is_alive, kill, poll_delay, sh,
    wait_for_output,
};

#[tokio::test]
async fn processes_survive_the_supervisor_and_are_adopted_with_their_output() {
    let mut supervisor = Supervisor::start().await;
    let trigger_file = supervisor.dir.path().join("go");
    let script = format!(
        "echo before; while [ ! -e {} ]; do echo tick; sleep 0.01; done; echo after; exit 9",
        trigger_file.display()
    );
    let started = supervisor.client.start(sh("f-1", &script)).await.unwrap();
    wait_for_output(&supervisor, "f-1", "before").await;

    supervisor.crash().await;
    assert!(is_alive(started.pid.unwrap()));
    supervisor.recover().await;
    let adopted = info(&supervisor, "f-1").await;
    assert_eq!(
        (adopted.pid, adopted.adopted, adopted.phase),
        (started.pid, true, Phase::Running)
    );
    assert_eq!(adopted.spec_hash, started.spec_hash);
    // Repeating the request starts nothing.
    let again = supervisor.client.start(sh("f-1", &script)).await.unwrap();
    assert_eq!((again.pid, again.starts), (started.pid, 1));

    let mut events = supervisor.client.events().await.unwrap();
    fs::write(&trigger_file, "").unwrap();
    let exit = exited(&mut events, "f-1").await.exit.unwrap();
    // The new supervisor is not the parent, so it gets the exit status only on Linux 6.15 or later.
    let status_is_known = supervisor.capabilities.exit_status_after_adoption;
    assert_eq!(
        exit.status(),
        if status_is_known {
            ExitStatus::Code(9)
        } else {
            ExitStatus::Unknown
        }
    );
    assert_eq!(exit.output.last().unwrap(), "after");
    supervisor.finish().await;
}

#[tokio::test]
async fn an_exit_while_no_supervisor_runs_is_reported_and_the_descendants_are_killed() {
    let mut supervisor = Supervisor::start().await;
    let script = "(setsid sh -c 'echo child $$; exec sleep 1000' &); exec sleep 1000";
    let started = supervisor.client.start(sh("f-1", script)).await.unwrap();
    let child: u32 = wait_for_output(&supervisor, "f-1", "child ")
        .await
        .parse()
        .unwrap();
    supervisor.crash().await;
    kill(started.pid.unwrap(), "KILL");
    eventually("main process is gone", || !is_alive(started.pid.unwrap())).await;
    assert!(is_alive(child));

    supervisor.recover().await;
    eventually("its descendants are killed", || !is_alive(child)).await;
    let mut ended = info(&supervisor, "f-1").await;
    // In this phase, the supervisor kills the remaining descendants.
    while ended.phase == Phase::Clearing {
        ended = info(&supervisor, "f-1").await;
    }
    assert_eq!(ended.phase, Phase::Exited);
    assert_eq!(ended.exit.unwrap().status(), ExitStatus::Unknown);
    supervisor.finish().await;
}

#[tokio::test]
async fn an_adopted_process_is_stopped_like_any_other() {
    let mut supervisor = Supervisor::start().await;
    let script = "trap '' TERM; (setsid sh -c 'echo child $$; exec sleep 1000' &); while :; do sleep 0.1; done";
    let started = supervisor.client.start(sh("f-1", script)).await.unwrap();
    let child: u32 = wait_for_output(&supervisor, "f-1", "child ")
        .await
        .parse()
        .unwrap();
    supervisor.crash().await;
    supervisor.recover().await;
    let stopped = supervisor
        .client
        .stop(&id("f-1"), Duration::from_millis(100))
        .await
        .unwrap();
    assert_eq!(stopped.phase, Phase::Exited);
    assert!(!is_alive(started.pid.unwrap()) && !is_alive(child));
    supervisor.finish().await;
}

#[tokio::test]
async fn an_adopted_process_with_restart_always_is_restarted_when_it_exits() {
    let mut supervisor = Supervisor::start().await;
    let mut spec = sh("control", "echo $SECRET; exec sleep 1000");
    spec.env
        .insert("SECRET".into(), "kept for the restart".into());
    spec.restart = Restart::Always;
    let started = supervisor.client.start(spec).await.unwrap();
    supervisor.crash().await;
    supervisor.recover().await;
    let mut events = supervisor.client.events().await.unwrap();
    kill(started.pid.unwrap(), "KILL");
    let again = event(&mut events, "control", |kind| {
        kind == fleet_supervisor::EventKind::Started
    })
    .await
    .process;
    assert_ne!(again.pid, started.pid);
    assert_eq!((again.starts, again.adopted), (2, false));
    eventually_printed_twice(&supervisor).await;
    supervisor.finish().await;
}

async fn eventually_printed_twice(supervisor: &Supervisor) {
    loop {
        let lines = supervisor.tail("control", 10);
        if lines
            .iter()
            .filter(|line| line.ends_with("kept for the restart"))
            .count()
            == 2
        {
            return;
        }
        poll_delay().await;
    }
}

#[tokio::test]
async fn a_process_that_reuses_a_recorded_pid_is_not_killed() {
    let mut supervisor = Supervisor::start().await;
    let started = supervisor
        .client
        .start(sh("f-1", "exec sleep 1000"))
        .await
        .unwrap();
    supervisor.crash().await;
    // Simulate that an unrelated process has reused the pid.
    let mut unrelated = std::process::Command::new("sleep")
        .arg("1000")
        .spawn()
        .unwrap();
    let path = supervisor.dir.path().join("run/processes/f-1");
    let mut record = Record::decode(&fs::read(&path).unwrap()[..]).unwrap();
    assert_eq!(Some(record.pid), started.pid);
    record.pid = unrelated.id();
    // Change the start time too. Both processes may have started in the same clock tick, which
    // cannot happen when a pid is really reused.
    record.start_ticks -= 1;
    fs::write(&path, record.encode()).unwrap();

    supervisor.recover().await;
    eventually("the process in the cgroup is killed", || {
        !is_alive(started.pid.unwrap())
    })
    .await;
    assert!(is_alive(unrelated.id()));
    unrelated.kill().unwrap();
    unrelated.wait().unwrap();
    supervisor.finish().await;
}

#[tokio::test]
async fn the_record_of_a_frontend_has_no_secrets() {
    let supervisor = Supervisor::start().await;
    let mut spec = sh("f-1", "exec sleep 1000");
    spec.env.insert("PASSWORD".into(), "hunter2-canary".into());
    supervisor.client.start(spec).await.unwrap();
    let record = fs::read(supervisor.dir.path().join("run/processes/f-1")).unwrap();
    assert!(!record.windows(14).any(|window| window == b"hunter2-canary"));
    supervisor.finish().await;
}
