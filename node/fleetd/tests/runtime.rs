//! Tests the worker's runtime with a real supervisor.

#![allow(clippy::unwrap_used, clippy::print_stderr)]

#[path = "runtime/containers.rs"]
mod containers;
#[path = "runtime/harness.rs"]
mod harness;
#[path = "runtime/lifecycle.rs"]
mod lifecycle;
#[path = "runtime/mounts.rs"]
mod mounts;
#[path = "runtime/sessions.rs"]
mod sessions;
#[path = "runtime/volumes.rs"]
mod volumes;

use std::{
    fs,
    os::unix::fs::{MetadataExt as _, PermissionsExt as _},
    path::Path,
    time::Duration,
};

use fleet_model::{
    ids::FrontendId,
    manifest::Run,
    process::assignment::{Artefact, Limits},
};
use fleet_supervisor::{Client, ExitStatus};
use fleet_worker::{InventoryState, Launch, Runtime, RuntimeError, Step, UIDS};
use tempfile::TempDir;

use self::harness::as_step;

struct Node {
    dir: TempDir,
    supervisor: Client,
    runtime: Runtime,
    supervisor_pid: u32,
}

/// SIGTERM makes the supervisor stop all processes, in case the test failed.
impl Drop for Node {
    fn drop(&mut self) {
        let kill = format!("kill -TERM {} 2>/dev/null", self.supervisor_pid);
        drop(
            std::process::Command::new("/bin/sh")
                .args(["-c", &kill])
                .status(),
        );
    }
}

impl Node {
    async fn start() -> Self {
        let dir = tempfile::tempdir().unwrap();
        fs::set_permissions(dir.path(), fs::Permissions::from_mode(0o755)).unwrap();
        let data_dir = dir.path().join("node");
        let supervisor =
            Client::connect_or_start(&data_dir, Path::new(env!("CARGO_BIN_EXE_fleetd")))
                .await
                .unwrap();
        let supervisor_pid = supervisor.ping().await.unwrap().pid;
        let volumes = data_dir.join(harness::VOLUMES);
        let runtime = Runtime::new(
            supervisor.clone(),
            data_dir,
            volumes,
            UIDS,
            harness::settings(),
        )
        .await
        .unwrap();
        Self {
            dir,
            supervisor,
            runtime,
            supervisor_pid,
        }
    }

    /// Writes an unpacked artefact with these files.
    fn write_artefact(&self, files: &[(&str, &str)]) -> Artefact {
        let artefact = harness::artefact();
        let artefacts = self.dir.path().join("node/worker/artefacts");
        let code = artefacts.join(artefact.digest.as_str());
        fs::create_dir_all(&code).unwrap();
        for (name, text) in files {
            fs::write(code.join(name), text).unwrap();
            fs::set_permissions(code.join(name), fs::Permissions::from_mode(0o755)).unwrap();
        }
        artefact
    }

    async fn run(
        &self,
        id: u64,
        command: Run,
        code: Artefact,
    ) -> Result<Vec<String>, RuntimeError> {
        let mut exits = self.runtime.exits().await?;
        let prepared = self.runtime.prepare(&spec(id, command, code))?;
        let started = self.runtime.start(prepared).await?;
        if started.exit.is_none() {
            let (exited, exit) = tokio::time::timeout(Duration::from_secs(30), exits.recv())
                .await
                .unwrap()
                .unwrap();
            assert_eq!(
                (exited, exit.status()),
                (FrontendId(id), ExitStatus::Code(0)),
                "{exit:?}"
            );
            return Ok(exit.output);
        }
        Ok(started.exit.unwrap().output)
    }

    async fn finish(self) {
        self.supervisor.shutdown_all(Duration::ZERO).await.unwrap();
    }
}

fn spec(id: u64, command: Run, code: Artefact) -> Launch {
    let port = std::net::TcpListener::bind("127.0.0.1:0")
        .unwrap()
        .local_addr()
        .unwrap()
        .port();
    let mut launch = harness::new_launch(FrontendId(id), code);
    launch.port = Some(port);
    launch.assignment.command = Some(command);
    launch.assignment.termination_grace = Duration::from_secs(30);
    launch.assignment.limits = Limits {
        memory_bytes: Some(64 << 20),
        cpu_millicores: Some(1000),
        pids: Some(20),
        ..Limits::default()
    };
    launch
}

fn shell_line(line: &str) -> Run {
    Run::Shell(line.into())
}

#[tokio::test]
async fn a_frontend_runs_its_code_with_its_variables_and_its_own_directories() {
    let node = Node::start().await;
    let app = "#!/bin/sh\n[ $PORT = $1 ] && echo same port; echo x > $HOME/kept && echo y > $TMPDIR/scratch && cat data.txt\n\
               touch $PWD/new 2>/dev/null || echo code is read-only\n";
    let code = node.write_artefact(&[("app", app), ("data.txt", "from the code\n")]);
    let lines = node.run(7, shell_line("./app $PORT"), code).await.unwrap();
    let mut want = vec!["same port", "from the code"];
    let capabilities = node.runtime.capabilities();
    if capabilities.own_uids || capabilities.landlock_abi > 0 {
        want.push("code is read-only");
    } else {
        fleet_testing::skip("code is protected only with root or Landlock");
    }
    assert_eq!(lines, want);

    let home = node.dir.path().join("node/worker/frontends/7");
    assert_eq!(fs::read_to_string(home.join("data/kept")).unwrap(), "x\n");
    let found = fs::metadata(home.join("data")).unwrap();
    assert_eq!(found.mode() & 0o777, 0o700);
    if capabilities.own_uids {
        assert_eq!(found.uid(), UIDS.start + 7);
    }
    node.runtime.remove(FrontendId(7)).await.unwrap();
    node.runtime.remove(FrontendId(7)).await.unwrap();
    assert!(!home.exists());
    assert!(node.runtime.inventory().await.unwrap().is_empty());
    node.finish().await;
}

#[tokio::test]
async fn interpreters_work_inside_the_sandbox() {
    let node = Node::start().await;
    let server = "import socket, os, tempfile, json, ssl, sqlite3\n\
                  s = socket.socket(); s.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)\n\
                  try: s.bind(('127.0.0.1', int(os.environ['PORT']))); s.listen()\n\
                  except OSError as e: print(e)\n\
                  t = tempfile.NamedTemporaryFile(); sqlite3.connect(os.path.expanduser('~/db')).execute('create table t(x)')\n\
                  print('python works')\n";
    let code = node.write_artefact(&[("app.py", server)]);
    for (id, interpreter, command, want) in [
        (1, "/usr/bin/python3", "python3 app.py", "python works"),
        (
            2,
            "/usr/bin/perl",
            "perl -e 'print qq(perl works\\n)'",
            "perl works",
        ),
    ] {
        if !Path::new(interpreter).exists() {
            fleet_testing::skip(format!("there is no {interpreter}"));
            continue;
        }
        let lines = node
            .run(id, shell_line(command), code.clone())
            .await
            .unwrap();
        assert_eq!(lines, [want], "{command}");
    }
    node.finish().await;
}

#[tokio::test]
async fn a_start_repeated_by_a_new_agent_has_no_effect() {
    let node = Node::start().await;
    let code = node.write_artefact(&[]);
    let launch = spec(3, shell_line("sleep 1000"), code.clone());
    let prepared = node.runtime.prepare(&launch).unwrap();
    let first = node.runtime.start(prepared).await.unwrap();

    let new_runtime = Runtime::new(
        node.supervisor.clone(),
        node.dir.path().join("node"),
        node.dir.path().join("node").join(harness::VOLUMES),
        UIDS,
        harness::settings(),
    )
    .await
    .unwrap();
    let running = InventoryState::Running {
        pid: first.pid.unwrap(),
        started_unix_ms: first.started_at.unwrap().0,
    };
    assert_eq!(
        new_runtime.inventory().await.unwrap(),
        [(FrontendId(3), running)].into()
    );
    let prepared = new_runtime.prepare(&launch).unwrap();
    let second = new_runtime.start(prepared).await.unwrap();
    assert_eq!((second.pid, second.starts), (first.pid, 1));
    // A different command starts nothing either, because the frontend id has been used.
    let prepared = new_runtime
        .prepare(&spec(3, shell_line("sleep 1001"), code.clone()))
        .unwrap();
    let third = new_runtime.start(prepared).await.unwrap();
    assert_eq!((third.pid, third.starts), (first.pid, 1));

    let usage = new_runtime
        .usage(&[FrontendId(3), FrontendId(4)])
        .await
        .unwrap();
    assert_eq!(usage.len(), 1);
    assert_eq!(usage[0].processes, 1, "{usage:?}");
    let exit = new_runtime
        .stop(FrontendId(3), Duration::from_secs(10))
        .await
        .unwrap();
    assert_eq!(
        exit.status(),
        ExitStatus::Signal(15),
        "SIGTERM reached the program itself"
    );
    assert!(matches!(
        new_runtime.stop(FrontendId(4), Duration::ZERO).await,
        Err(RuntimeError::UnknownFrontend(FrontendId(4)))
    ));
    node.finish().await;
}

#[tokio::test]
async fn a_command_that_cannot_run_fails_with_the_reason() {
    let node = Node::start().await;
    let code = node.write_artefact(&[]);
    let words = |word: &str| Run::Argv(vec![word.to_owned()]);
    let error = node
        .run(1, words("no-such-app"), code.clone())
        .await
        .unwrap_err();
    assert!(matches!(error, RuntimeError::NotExecutable(_)));
    assert_eq!(
        error.to_string(),
        "command \"no-such-app\" not found in PATH"
    );
    assert!(!error.is_transient());

    let missing = node
        .runtime
        .prepare(&spec(2, shell_line(""), code.clone()))
        .unwrap_err();
    assert!(matches!(missing, RuntimeError::Permanent(_)), "{missing}");

    if node.runtime.capabilities().own_uids {
        // The program is in a directory that other users cannot enter, like a home directory.
        let private_dir = node.dir.path().join("closed");
        fs::create_dir(&private_dir).unwrap();
        fs::write(private_dir.join("tool"), "#!/bin/sh\n").unwrap();
        fs::set_permissions(private_dir.join("tool"), fs::Permissions::from_mode(0o755)).unwrap();
        fs::set_permissions(&private_dir, fs::Permissions::from_mode(0o700)).unwrap();
        let tool = private_dir.join("tool");
        let error = node
            .run(3, words(tool.to_str().unwrap()), code)
            .await
            .unwrap_err();
        assert_eq!(
            error.to_string(),
            format!(
                "command {:?} may not be executed for uid 700003",
                tool.to_str().unwrap()
            )
        );
    } else {
        fleet_testing::skip("giving a frontend another uid needs root");
    }
    node.finish().await;
}

#[tokio::test]
async fn a_frontend_cannot_read_the_files_of_another_or_of_the_node() {
    let node = Node::start().await;
    if !node.runtime.capabilities().own_uids {
        fleet_testing::skip("giving a frontend another uid needs root");
        return node.finish().await;
    }
    let code = node.write_artefact(&[]);
    node.run(
        1,
        shell_line("echo secret > $HOME/s; chmod 666 $HOME/s"),
        code.clone(),
    )
    .await
    .unwrap();
    let other = node.dir.path().join("node/worker/frontends/1/data/s");
    assert_eq!(fs::read_to_string(&other).unwrap(), "secret\n");
    let script = format!(
        "cat {} 2>/dev/null || echo not seen; ls {} 2>/dev/null || echo not listed",
        other.display(),
        node.dir.path().join("node/run").display()
    );
    let lines = node.run(2, shell_line(&script), code).await.unwrap();
    assert_eq!(lines, ["not seen", "not listed"]);
    node.finish().await;
}

#[tokio::test]
async fn a_step_runs_once_with_the_directories_of_its_frontend_and_its_own_log() {
    let node = Node::start().await;
    let code = node.write_artefact(&[]);
    let run = "echo step >> $HOME/steps; echo port $1; exit 3";
    let words = ["/bin/sh", "-c", run, "sh", "${PORT}"].map(String::from);
    let step = as_step(Step::Init, spec(7, Run::Argv(words.to_vec()), code.clone()));
    let port = step.port.unwrap();
    let exit = node.runtime.run_step(&step).await.unwrap();
    assert_eq!(exit.status(), ExitStatus::Code(3));
    assert_eq!(exit.output, [format!("port {port}")]);
    let again = node.runtime.run_step(&step).await.unwrap();
    assert_eq!(again.status(), ExitStatus::Code(3));

    // The frontend has the same directories as its init step, but its log lacks that step's output.
    let lines = node
        .run(7, shell_line("cat $HOME/steps"), code)
        .await
        .unwrap();
    assert_eq!(lines, ["step"], "it ran once");
    node.runtime.remove(FrontendId(7)).await.unwrap();
    assert_eq!(node.supervisor.list().await.unwrap(), []);
    node.finish().await;
}

#[tokio::test]
async fn a_running_step_is_in_the_inventory_and_stops_with_its_frontend() {
    let node = Node::start().await;
    let code = node.write_artefact(&[]);
    let step = as_step(
        Step::Init,
        spec(8, shell_line("echo begun; sleep 600"), code),
    );
    let mut running = Box::pin(node.runtime.run_step(&step));
    let found = tokio::time::timeout(Duration::from_secs(30), async {
        let mut polls = tokio::time::interval(Duration::from_millis(10));
        loop {
            let found = node.runtime.inventory().await.unwrap();
            if let Some(found) = found.into_iter().next() {
                return found;
            }
            polls.tick().await;
        }
    });
    let found = tokio::select! {
        found = found => found.unwrap(),
        exit = &mut running => panic!("{exit:?}"),
    };
    assert_eq!(
        found,
        (
            FrontendId(8),
            InventoryState::OnlyStep { unobserved: false }
        )
    );
    // The main process has not started, but stopping the frontend kills its init step.
    let stopped = node.runtime.stop(FrontendId(8), Duration::ZERO).await;
    assert!(
        matches!(stopped, Err(RuntimeError::UnknownFrontend(FrontendId(8)))),
        "{stopped:?}"
    );
    let exit = (&mut running).await.unwrap();
    drop(running);
    assert_eq!(exit.status(), ExitStatus::Signal(9));
    node.finish().await;
}

#[tokio::test]
async fn more_steps_run_at_once_than_the_supervisor_accepts_connections() {
    const STEPS: u64 = 80;
    let node = Node::start().await;
    let code = node.write_artefact(&[]);
    let steps = futures::future::try_join_all((0..STEPS).map(|number| {
        let step = spec(1000 + number, shell_line("sleep 600"), code.clone());
        let runtime = &node.runtime;
        async move { runtime.run_step(&as_step(Step::Init, step)).await }
    }));
    let kill_all = async {
        let all = harness::eventually("all steps run", async || {
            let all = node.supervisor.list().await.unwrap();
            (all.len() as u64 == STEPS).then_some(all)
        });
        for step in all.await {
            node.supervisor.kill(&step.id).await.unwrap();
        }
        Ok(())
    };
    let (exits, ()) = tokio::try_join!(steps, kill_all).unwrap();
    assert!(
        exits
            .iter()
            .all(|exit| exit.status() == ExitStatus::Signal(9))
    );
    node.finish().await;
}
