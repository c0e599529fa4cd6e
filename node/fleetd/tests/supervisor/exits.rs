//! Tests how the supervisor reports exits and limits resources, and that no process of a tree
//! survives its main process.

use std::{
    path::Path,
    time::{Duration, Instant},
};

use fleet_model::{
    ids::{Digest, FrontendId},
    manifest::Run,
    process::assignment::{Artefact, Assignment},
};
use fleet_supervisor::{ExitStatus, Phase};
use fleet_worker::{ContainerSettings, Launch, Runtime, Step, UIDS};

use super::harness::{
    Supervisor, cgroups_of, eventually, exited, id, info, is_alive, kill, poll_delay, run, sh,
    skip, state, wait_for_output, zombies_of,
};

#[tokio::test]
async fn exit_codes_signals_and_last_lines_are_reported() {
    let supervisor = Supervisor::start().await;
    for (name, script, status) in [
        ("f-1", "echo done; exit 0", ExitStatus::Code(0)),
        ("f-2", "echo bad >&2; exit 7", ExitStatus::Code(7)),
        ("f-3", "echo dying; kill -SEGV $$", ExitStatus::Signal(11)),
    ] {
        let ended = run(&supervisor, sh(name, script)).await;
        let exit = ended.exit.unwrap();
        assert_eq!(
            (exit.status(), exit.out_of_memory, ended.pid),
            (status, false, None),
            "{name}"
        );
        assert_eq!(exit.output.len(), 1, "{name}");
    }
    let ended = run(&supervisor, sh("f-4", "seq 1 100")).await;
    let want: Vec<String> = (81..=100).map(|n| n.to_string()).collect();
    assert_eq!(ended.exit.unwrap().output, want);
    supervisor.finish().await;
}

#[tokio::test]
async fn descendants_are_killed_and_reaped_when_the_main_process_exits() {
    let supervisor = Supervisor::start().await;
    let mut events = supervisor.client.events().await.unwrap();
    // The grandchild has its own session and its parent has exited, so it can be found only as a
    // member of the supervised process tree.
    let script = "(setsid sh -c 'echo grandchild $$; sleep 1000 & echo great $!; wait' &); sleep 0.01; \
                  while ! read -r _ < \"$GO\"; do :; done 2>/dev/null; exit 5";
    let trigger_file = supervisor.dir.path().join("go");
    rustix::fs::mknodat(
        rustix::fs::CWD,
        &trigger_file,
        rustix::fs::FileType::Fifo,
        0o600.into(),
        0,
    )
    .unwrap();
    let mut spec = sh("f-1", script);
    spec.env
        .insert("GO".into(), trigger_file.to_str().unwrap().into());
    supervisor.client.start(spec).await.unwrap();
    let grandchild: u32 = wait_for_output(&supervisor, "f-1", "grandchild ")
        .await
        .parse()
        .unwrap();
    let great_grandchild: u32 = wait_for_output(&supervisor, "f-1", "great ")
        .await
        .parse()
        .unwrap();
    assert!(is_alive(grandchild) && is_alive(great_grandchild));
    std::fs::write(&trigger_file, "go\n").unwrap();

    let ended = exited(&mut events, "f-1").await;
    assert_eq!(ended.exit.unwrap().status(), ExitStatus::Code(5));
    assert!(
        !is_alive(grandchild) && !is_alive(great_grandchild),
        "an exit was reported too early"
    );
    eventually("all are reaped", || {
        state(grandchild).is_none() && state(great_grandchild).is_none()
    })
    .await;
    assert_eq!(zombies_of(supervisor.pid), Vec::<u32>::new());
    supervisor.finish().await;
}

#[tokio::test]
async fn orphans_of_a_running_process_are_reaped() {
    let supervisor = Supervisor::start().await;
    let script = "for i in 1 2 3 4 5; do (sh -c 'exit 0' &); done; echo forked; exec sleep 1000";
    supervisor.client.start(sh("f-1", script)).await.unwrap();
    wait_for_output(&supervisor, "f-1", "forked").await;
    eventually("no zombie is left", || {
        zombies_of(supervisor.pid).is_empty()
    })
    .await;
    supervisor.finish().await;
}

#[tokio::test]
async fn a_process_that_handles_sigterm_exits_within_its_grace_period() {
    let supervisor = Supervisor::start().await;
    let script = "trap 'echo bye; exit 0' TERM; echo up; while :; do sleep 0.01; done";
    supervisor.client.start(sh("f-1", script)).await.unwrap();
    wait_for_output(&supervisor, "f-1", "up").await;
    let stopped = supervisor
        .client
        .stop(&id("f-1"), Duration::from_secs(20))
        .await
        .unwrap();
    let exit = stopped.exit.unwrap();
    assert_eq!(exit.status(), ExitStatus::Code(0));
    assert_eq!(exit.output, ["up", "bye"]);
    supervisor.finish().await;
}

#[tokio::test]
async fn a_tree_that_ignores_sigterm_is_killed_after_its_grace() {
    let supervisor = Supervisor::start().await;
    let script = "trap '' TERM; (setsid sh -c 'echo child $$; while :; do sleep 0.1; done' &); \
                  while :; do sleep 0.1; done";
    supervisor.client.start(sh("f-1", script)).await.unwrap();
    let child: u32 = wait_for_output(&supervisor, "f-1", "child ")
        .await
        .parse()
        .unwrap();
    let (start_time, grace) = (Instant::now(), Duration::from_millis(300));
    let stopped = supervisor.client.stop(&id("f-1"), grace).await.unwrap();
    assert!(
        start_time.elapsed() >= grace,
        "killed during its grace period"
    );
    assert_eq!(stopped.exit.unwrap().status(), ExitStatus::Signal(9));
    assert!(!is_alive(child));
    supervisor.finish().await;
}

#[tokio::test]
async fn a_kill_does_not_wait_for_the_grace_period_of_a_concurrent_stop() {
    let supervisor = Supervisor::start().await;
    supervisor
        .client
        .start(sh(
            "f-1",
            "trap '' TERM; echo up; while :; do sleep 0.1; done",
        ))
        .await
        .unwrap();
    wait_for_output(&supervisor, "f-1", "up").await;
    let client = supervisor.client.clone();
    let first_stop =
        tokio::spawn(async move { client.stop(&id("f-1"), Duration::from_secs(600)).await });
    let stopped = supervisor.client.kill(&id("f-1")).await.unwrap();
    assert_eq!(stopped.phase, Phase::Exited);
    assert_eq!(first_stop.await.unwrap().unwrap().exit, stopped.exit);
    supervisor.finish().await;
}

#[tokio::test]
async fn a_tree_over_its_memory_limit_is_reported_as_such() {
    let supervisor = Supervisor::start().await;
    if !supervisor.capabilities.memory_limit {
        skip("a memory limit needs the memory controller");
        return supervisor.finish().await;
    }
    // `tail` buffers its input until the end of a line.
    let mut spec = sh("f-1", "exec tail /dev/zero");
    spec.limits.memory_bytes = Some(32 << 20);
    let exit = run(&supervisor, spec).await.exit.unwrap();
    assert_eq!(
        (exit.status(), exit.out_of_memory),
        (ExitStatus::Signal(9), true)
    );
    // SIGKILL for another reason is not reported as out of memory.
    supervisor
        .client
        .start(sh("f-2", "exec sleep 1000"))
        .await
        .unwrap();
    let exit = supervisor
        .client
        .kill(&id("f-2"))
        .await
        .unwrap()
        .exit
        .unwrap();
    assert_eq!(
        (exit.status(), exit.out_of_memory),
        (ExitStatus::Signal(9), false)
    );
    supervisor.finish().await;
}

/// Leaves 10 MiB of 400 for a file of 64 MiB that it keeps reading, so the kernel can always reclaim a page.
const THRASH: &str = r#"exec python3 -c '
import mmap, os, re, tempfile
file = tempfile.TemporaryFile(dir="/var/tmp")
file.write(b"x" * (64 << 20)); file.flush(); os.fsync(file.fileno())
pages = mmap.mmap(file.fileno(), 0, prot=mmap.PROT_READ); pages.madvise(mmap.MADV_RANDOM)
used = int(re.search(r"RssAnon:\s*(\d+)", open("/proc/self/status").read())[1]) << 10
leaked = b"x" * ((390 << 20) - used)
while True: pages[::4096]'"#;

#[tokio::test]
async fn a_leak_is_killed_when_the_node_thrashes() {
    let supervisor = Supervisor::start().await;
    if !supervisor.capabilities.memory_limit || rustix::system::sysinfo().totalswap > 0 {
        skip("thrashing needs the memory controller, and a machine without swap");
        return supervisor.finish().await;
    }
    let mut files = (cgroups_of(supervisor.dir.path()).into_iter())
        .flat_map(|dir| ["memory.max", "memory.limit_in_bytes"].map(|it| dir.join(it)));
    std::fs::write(files.find(|it| it.exists()).unwrap(), "400M").unwrap();
    // Its score is higher, but not by as much as the leak's share of the memory.
    let mut bystander = sh("f-1", "exec sleep 1000");
    bystander.limits.oom_score = 600;
    supervisor.client.start(bystander).await.unwrap();
    let exit = run(&supervisor, sh("f-2", THRASH)).await.exit.unwrap();
    assert!(exit.node_out_of_memory, "{exit:?}");
    assert!(exit.output.concat().contains("fleet: killed"), "{exit:?}");
    assert_eq!(info(&supervisor, "f-1").await.phase, Phase::Running);

    // This tree survives a kill by the supervisor, and then one by the kernel.
    let script = format!("({THRASH}); tail /dev/zero; echo survived; exec sleep 1000");
    supervisor.client.start(sh("f-3", &script)).await.unwrap();
    wait_for_output(&supervisor, "f-3", "survived").await;
    let memory = supervisor.client.memory(vec![id("f-1"), id("f-3")]).await;
    let kills = memory.unwrap().unwrap().oom_kills;
    assert!(
        matches!(&kills[..], [(tree, 2..)] if *tree == id("f-3")),
        "{kills:?}"
    );
    supervisor.finish().await;
}

#[tokio::test]
async fn a_fork_beyond_the_process_limit_fails() {
    let supervisor = Supervisor::start().await;
    if !supervisor.capabilities.pids_limit {
        skip("a process limit needs the pids controller");
        return supervisor.finish().await;
    }
    let mut spec = sh(
        "f-1",
        "for i in 1 2 3 4 5 6 7 8 9; do sleep 1000 & done; echo all; wait",
    );
    spec.limits.pids = Some(5);
    let exit = run(&supervisor, spec).await.exit.unwrap();
    assert!(
        exit.output.iter().any(|line| line.contains("fork")),
        "{exit:?}"
    );
    assert!(!exit.output.contains(&"all".to_owned()));
    supervisor.finish().await;
}

#[tokio::test]
async fn usage_counts_the_tree() {
    let supervisor = Supervisor::start().await;
    let script = "sh -c 'i=0; while [ $i -lt 200000 ]; do i=$((i+1)); done; echo burnt; exec sleep 1000' & exec sleep 1000";
    supervisor.client.start(sh("f-1", script)).await.unwrap();
    wait_for_output(&supervisor, "f-1", "burnt").await;
    let usage = supervisor
        .client
        .usage(&[id("f-1"), id("unknown")])
        .await
        .unwrap();
    assert_eq!(usage.len(), 1);
    assert!(usage[0].cpu_usec > 10_000, "{usage:?}");
    assert!(usage[0].memory_bytes > 100_000, "{usage:?}");
    assert_eq!((usage[0].pids, usage[0].oom_kills), (2, 0));
    supervisor.finish().await;
}

#[tokio::test]
async fn a_cpu_limit_is_enforced() {
    let supervisor = Supervisor::start().await;
    if !supervisor.capabilities.cpu_limit {
        skip("a cpu limit needs the cpu controller");
        return supervisor.finish().await;
    }
    let mut spec = sh("f-1", "echo up; while :; do :; done");
    spec.limits.cpu_millicores = Some(100);
    supervisor.client.start(spec).await.unwrap();
    wait_for_output(&supervisor, "f-1", "up").await;
    let read = async || supervisor.client.usage(&[id("f-1")]).await.unwrap()[0].cpu_usec;
    let (start_time, before) = (Instant::now(), read().await);
    let second = Duration::from_secs(1);
    eventually("a second passes", || start_time.elapsed() >= second).await;
    let (used, wall) = (read().await - before, start_time.elapsed());
    // Allow a tenth of a core, plus 10 ms (one cgroup period's quota) at each end of the interval.
    let max_usec = wall.as_micros() as u64 / 10 + 20_000;
    assert!(used <= max_usec, "used {used} us of at most {max_usec} us");
    supervisor.finish().await;
}

#[tokio::test]
async fn a_contended_processor_is_shared_by_weight() {
    let supervisor = Supervisor::start().await;
    if !supervisor.capabilities.cpu_limit {
        skip("a weight needs the cpu controller");
        return supervisor.finish().await;
    }
    for (name, weight) in [("f-1", None), ("control", Some(1000))] {
        let mut spec = sh(
            name,
            "exec taskset -c 0 sh -c 'echo up; while :; do :; done'",
        );
        spec.limits.cpu_weight = weight;
        supervisor.client.start(spec).await.unwrap();
        wait_for_output(&supervisor, name, "up").await;
    }
    let names = [id("f-1"), id("control")];
    let read = async || {
        let usage = supervisor.client.usage(&names).await.unwrap();
        let used = |name| {
            usage
                .iter()
                .find(|one| one.id == id(name))
                .unwrap()
                .cpu_usec
        };
        (used("f-1"), used("control"))
    };
    let before = read().await;
    let mut after = before;
    while after.1 - before.1 < 1_000_000 {
        poll_delay().await;
        after = read().await;
    }
    let (low_weight_usec, high_weight_usec) = (after.0 - before.0, after.1 - before.1);
    // The weights are 1000 and the default of 100.
    assert!(
        high_weight_usec > 4 * low_weight_usec,
        "{high_weight_usec} us beside {low_weight_usec} us"
    );
    supervisor.finish().await;
}

#[tokio::test]
async fn sigterm_to_the_supervisor_stops_all_processes() {
    let mut supervisor = Supervisor::start().await;
    let mut spec = sh("f-1", "trap '' TERM; echo up; while :; do sleep 0.1; done");
    spec.stop_grace = Duration::from_millis(200);
    let pid = supervisor.client.start(spec).await.unwrap().pid.unwrap();
    wait_for_output(&supervisor, "f-1", "up").await;
    kill(supervisor.pid, "TERM");
    eventually("all have ended", || {
        !is_alive(pid) && !is_alive(supervisor.pid)
    })
    .await;
    supervisor.finished = true;
}

/// Returns the worker's interface for running frontends, connected to this supervisor.
async fn worker(supervisor: &Supervisor) -> Runtime {
    let data_dir = supervisor.dir.path().to_owned();
    let containers = ContainerSettings {
        ids: 0x4000_0000..0x5000_0000,
        network: fleet_container::network::Settings::default(),
        fleetd: env!("CARGO_BIN_EXE_fleetd").into(),
        allow_privileged: false,
        cdi_dirs: Vec::new(),
    };
    let volumes = data_dir.join("volumes/test");
    Runtime::new(
        supervisor.client.clone(),
        data_dir,
        volumes,
        UIDS,
        containers,
    )
    .await
    .unwrap()
}

/// Returns a frontend that has `line` as its command and as its init step.
fn frontend(supervisor: &Supervisor, line: &str) -> Launch {
    let artefact = Artefact {
        digest: Digest::parse(&"0".repeat(64)).unwrap(),
        size_bytes: 0,
        replicas: Vec::new(),
        modified: None,
    };
    let code = format!("worker/artefacts/{}", artefact.digest);
    std::fs::create_dir_all(supervisor.dir.path().join(code)).unwrap();
    let command = Some(Run::Shell(line.to_owned()));
    Launch {
        assignment: Assignment {
            init_step: command.clone(),
            command,
            termination_grace: Duration::from_secs(7),
            ..Assignment::new(FrontendId(4711), artefact)
        },
        step: None,
        cluster_name: "main".into(),
        host: "127.0.0.1".into(),
        port: None,
        extra_ports: [].into(),
    }
}

#[tokio::test]
async fn a_frontend_has_its_grace_period_and_a_default_process_limit() {
    let supervisor = Supervisor::start().await;
    let spec = frontend(&supervisor, "exec sleep 1000");
    let process = worker(&supervisor).await.prepare(&spec).unwrap();
    assert_eq!(process.stop_grace, Duration::from_secs(7));
    assert_eq!(process.limits.pids, Some(4096));
    supervisor.finish().await;
}

#[tokio::test]
async fn the_shared_memory_of_a_frontend_is_removed_with_it() {
    let supervisor = Supervisor::start().await;
    if !supervisor.capabilities.own_uids {
        skip("shared memory is identified by uid, which needs root");
        return supervisor.finish().await;
    }
    let worker = worker(&supervisor).await;
    let memory = Path::new("/dev/shm").join(format!("fleet-test-{}", supervisor.pid));
    let mut spec = frontend(&supervisor, &format!("echo x > {}", memory.display()));
    spec.step = Some(Step::Init);
    let exit = worker.run_step(&spec).await.unwrap();
    assert_eq!(exit.status(), ExitStatus::Code(0), "{exit:?}");
    assert!(memory.exists());
    worker.remove(FrontendId(4711)).await.unwrap();
    assert!(!memory.exists());
    supervisor.finish().await;
}
