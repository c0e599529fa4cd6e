//! How the supervisor starts and restarts processes.

use std::{fs, os::unix::fs::PermissionsExt as _, time::Duration};

use fleet_supervisor::{Client, EventKind, Phase, Refusal, Restart, User};

use super::harness::{
    self, Supervisor, event, exited, id, info, is_alive, run, sh, skip, spawn_errno,
};

#[tokio::test]
async fn the_same_id_is_started_once_and_another_spec_is_refused() {
    let supervisor = Supervisor::start().await;
    let first = supervisor
        .client
        .start(sh("f-1", "exec sleep 1000"))
        .await
        .unwrap();
    let again = supervisor
        .client
        .start(sh("f-1", "exec sleep 1000"))
        .await
        .unwrap();
    assert_eq!((first.pid, first.starts), (again.pid, 1));
    let error = supervisor
        .client
        .start(sh("f-1", "exec sleep 1001"))
        .await
        .unwrap_err();
    assert_eq!(error.refusal(), Some(Refusal::Conflict), "{error}");

    // Repeating the request after the exit starts nothing either.
    let stopped = supervisor
        .client
        .stop(&id("f-1"), Duration::from_secs(5))
        .await
        .unwrap();
    assert_eq!(stopped.phase, Phase::Exited);
    let late = supervisor
        .client
        .start(sh("f-1", "exec sleep 1000"))
        .await
        .unwrap();
    assert_eq!((late.phase, late.starts), (Phase::Exited, 1));
    supervisor.client.forget(&id("f-1")).await.unwrap();
    assert!(supervisor.client.list().await.unwrap().is_empty());
    supervisor.client.forget(&id("f-1")).await.unwrap();
    let error = supervisor
        .client
        .stop(&id("f-1"), Duration::ZERO)
        .await
        .unwrap_err();
    assert_eq!(error.refusal(), Some(Refusal::NotFound));
    supervisor.finish().await;
}

#[tokio::test]
async fn a_failed_exec_is_refused_with_the_reason_and_leaves_no_process() {
    let supervisor = Supervisor::start().await;
    let plain = supervisor.dir.path().join("plain");
    fs::write(&plain, "neither program nor script").unwrap();
    let broken = supervisor.dir.path().join("broken");
    fs::write(&broken, "neither program nor script").unwrap();
    fs::set_permissions(&broken, fs::Permissions::from_mode(0o755)).unwrap();
    let cases = [
        ("/no/such/program", "/", "not found", libc::ENOENT),
        ("no-such-program", "/", "not found in PATH", libc::ENOENT),
        (
            plain.to_str().unwrap(),
            "/",
            "may not be executed",
            libc::EACCES,
        ),
        (
            broken.to_str().unwrap(),
            "/",
            "neither a program",
            libc::ENOEXEC,
        ),
        (
            "/bin/true",
            "/no/such/dir",
            "cannot be entered",
            libc::ENOENT,
        ),
    ];
    for (program, cwd, text, errno) in cases {
        let mut spec = sh("f-1", "");
        spec.argv = vec![program.into()];
        spec.cwd = cwd.into();
        let error = supervisor.client.start(spec).await.unwrap_err();
        assert_eq!(spawn_errno(&error), Some(errno), "{error}");
        assert!(error.to_string().contains(text), "{program}: {error}");
        assert!(supervisor.client.list().await.unwrap().is_empty());
    }
    supervisor.finish().await;
}

#[tokio::test]
async fn a_program_that_the_requested_uid_cannot_execute_is_refused() {
    let supervisor = Supervisor::start().await;
    if !supervisor.capabilities.own_uids {
        skip("giving a process another uid needs root");
        return supervisor.finish().await;
    }
    let program = supervisor.dir.path().join("program");
    fs::write(&program, "#!/bin/sh\n").unwrap();
    fs::set_permissions(&program, fs::Permissions::from_mode(0o700)).unwrap();
    fs::set_permissions(supervisor.dir.path(), fs::Permissions::from_mode(0o755)).unwrap();
    let mut spec = sh("f-1", "");
    spec.argv = vec![program.to_str().unwrap().into()];
    spec.user = Some(User {
        uid: 700_001,
        gid: 700_001,
    });
    let error = supervisor.client.start(spec).await.unwrap_err();
    assert!(
        error
            .to_string()
            .contains("may not be executed for uid 700001"),
        "{error}"
    );
    supervisor.finish().await;
}

#[tokio::test]
async fn a_process_inherits_no_variables() {
    let supervisor = Supervisor::start().await;
    let mut spec = sh("f-1", "");
    spec.argv = vec!["/usr/bin/env".into()];
    spec.env = [("A".to_owned(), "1".to_owned())].into();
    let ended = run(&supervisor, spec).await;
    let lines = ended.exit.unwrap().output;
    // The supervisor sets `FLEET_HELD` to recognise the processes that it started.
    let lines: Vec<_> = lines
        .iter()
        .filter(|line| !line.starts_with("FLEET_HELD="))
        .collect();
    assert_eq!(lines, ["A=1"]);
    supervisor.finish().await;
}

#[tokio::test]
async fn processes_with_restart_always_are_restarted_with_backoff() {
    let supervisor = Supervisor::start().await;
    let mut events = supervisor.client.events().await.unwrap();
    let mut spec = sh("control", "exit 3");
    spec.restart = Restart::Always;
    supervisor.client.start(spec.clone()).await.unwrap();
    for pause in [100, 200, 400] {
        let pause = Duration::from_millis(pause);
        let event = event(&mut events, "control", |kind| kind == EventKind::Restarting).await;
        assert_eq!(event.restart_in, pause);
        assert_eq!(event.process.phase, Phase::BackingOff);
    }
    assert!(info(&supervisor, "control").await.starts >= 3);

    // After a stop, the process runs again only if it is started explicitly.
    supervisor
        .client
        .stop(&id("control"), Duration::ZERO)
        .await
        .unwrap();
    exited(&mut events, "control").await;
    let again = supervisor
        .client
        .start(sh_always("control", "exec sleep 1000"))
        .await
        .unwrap();
    assert_eq!(again.phase, Phase::Running);
    supervisor.finish().await;
}

fn sh_always(name: &str, script: &str) -> fleet_supervisor::ProcessSpec {
    let mut spec = sh(name, script);
    spec.restart = Restart::Always;
    spec
}

#[tokio::test]
async fn a_process_is_ready_after_it_notifies() {
    let supervisor = Supervisor::start().await;
    let mut events = supervisor.client.events().await.unwrap();
    let trigger_file = supervisor.dir.path().join("go");
    let script = format!(
        "while [ ! -e {} ]; do sleep 0.01; done; printf 'READY' >&$NOTIFY_FD; echo '=1' >&$NOTIFY_FD; exec sleep 1000",
        trigger_file.display()
    );
    let mut spec = sh("f-1", &script);
    spec.notify = true;
    assert!(!supervisor.client.start(spec).await.unwrap().ready);
    assert!(!info(&supervisor, "f-1").await.ready);
    fs::write(&trigger_file, "").unwrap();
    assert!(
        event(&mut events, "f-1", |kind| kind == EventKind::Ready)
            .await
            .process
            .ready
    );
    supervisor.finish().await;
}

#[tokio::test]
async fn processes_outlive_their_client_and_the_next_client_finds_them() {
    let supervisor = Supervisor::start().await;
    let agent = Client::connect(&supervisor.dir.path().join("run"))
        .await
        .unwrap();
    let started = agent.start(sh("f-1", "exec sleep 1000")).await.unwrap();
    drop(agent);
    let agent = Client::connect(&supervisor.dir.path().join("run"))
        .await
        .unwrap();
    let found = agent.list().await.unwrap();
    assert_eq!(found.len(), 1);
    // `adopted` is set only for a process that an earlier supervisor started.
    assert_eq!((found[0].pid, found[0].adopted), (started.pid, false));
    assert!(is_alive(started.pid.unwrap()));
    drop(agent);
    supervisor.finish().await;
}

#[tokio::test]
async fn concurrent_clients_start_one_supervisor() {
    let dir = tempfile::tempdir().unwrap();
    let ensure = || Client::connect_or_start(dir.path(), harness::exe());
    let (a, b) = tokio::join!(ensure(), ensure());
    let (a, b) = (a.unwrap(), b.unwrap());
    assert_eq!(a.ping().await.unwrap().pid, b.ping().await.unwrap().pid);
    a.shutdown_all(Duration::ZERO).await.unwrap();
}

#[tokio::test]
async fn connecting_fails_without_a_supervisor() {
    let dir = tempfile::tempdir().unwrap();
    let error = Client::connect(dir.path()).await.err().unwrap();
    assert!(
        error
            .to_string()
            .starts_with("no supervisor is listening in"),
        "{error}"
    );
}
