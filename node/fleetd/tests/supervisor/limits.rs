//! Tests the supervisor when a system call is unavailable or a limit is reached.

use std::{fs, process::Command};

use fleet_supervisor::{Cgroups, Client, ExitStatus, Restart};
use seccompiler::{BpfProgram, SeccompAction, SeccompFilter};

use super::harness::{Supervisor, cgroups_of, exe, id, run, sh, skip, spawn_errno};

/// Runs `test` on a new thread. In that thread and its child processes, the system call `call`
/// fails with `errno`.
fn without_call(call: libc::c_long, errno: i32, test: impl AsyncFnOnce() + Send + 'static) {
    let thread = std::thread::spawn(move || {
        let filter = SeccompFilter::new(
            [(call, Vec::new())].into(),
            SeccompAction::Allow,
            SeccompAction::Errno(errno.cast_unsigned()),
            std::env::consts::ARCH.try_into().unwrap(),
        );
        seccompiler::apply_filter(&BpfProgram::try_from(filter.unwrap()).unwrap()).unwrap();
        let mut runtime = tokio::runtime::Builder::new_current_thread();
        runtime.enable_all().build().unwrap().block_on(test());
    });
    thread.join().unwrap();
}

#[test]
fn a_process_starts_in_its_cgroup_without_clone3() {
    without_call(libc::SYS_clone3, libc::ENOSYS, async || {
        let supervisor = Supervisor::start().await;
        let process = run(
            &supervisor,
            sh("f-1", "grep ^0:: /proc/self/cgroup; exit 7"),
        )
        .await;
        let exit = process.exit.unwrap();
        assert_eq!(exit.status(), ExitStatus::Code(7));
        match supervisor.capabilities.cgroups {
            Cgroups::None => skip("no cgroups"),
            _ => assert!(exit.output[0].ends_with("/f-1"), "{exit:?}"),
        }
        supervisor.finish().await;
    });
}

#[test]
fn without_pidfds_the_supervisor_fails_and_names_the_required_kernel() {
    without_call(libc::SYS_pidfd_open, libc::ENOSYS, async || {
        let dir = tempfile::tempdir().unwrap();
        let error = Client::connect_or_start(dir.path(), exe())
            .await
            .err()
            .unwrap();
        assert!(format!("{error:?}").contains("Linux 5.3"), "{error:?}");
    });
}

#[tokio::test]
async fn frontends_cannot_use_the_last_descriptors_but_the_ingress_can() {
    let dir = tempfile::tempdir().unwrap();
    // The hard limit of 328 fits 40 processes with 5 descriptors each, and the 128 descriptors that
    // the supervisor reserves.
    let wrapper = dir.path().join("fleetd");
    let script = format!(
        "#!/bin/sh\nulimit -Sn 64; ulimit -Hn 328; exec '{}' \"$@\"",
        exe().display()
    );
    // Write the script in a child process. Otherwise a fork in a parallel test could keep it open,
    // and executing it would fail with ETXTBSY.
    let mut write = Command::new("/bin/sh");
    write.args(["-c", r#"echo "$0" > "$1" && chmod +x "$1""#, &script]);
    assert!(write.arg(&wrapper).status().unwrap().success());
    let supervisor = Supervisor::start_from(&wrapper).await;
    let frontend = |number: u32| sh(&format!("f-{number}"), "exec sleep 1000");
    for number in 0..40 {
        supervisor.client.start(frontend(number)).await.unwrap();
    }
    let error = supervisor.client.start(frontend(40)).await.unwrap_err();
    let errno = Some(libc::EMFILE);
    assert_eq!(spawn_errno(&error), errno);
    assert!(error.to_string().contains("328 open files"), "{error}");

    supervisor.client.kill(&id("f-0")).await.unwrap();
    supervisor.client.forget(&id("f-0")).await.unwrap();
    supervisor.client.start(frontend(40)).await.unwrap();
    let mut ingress = sh("ingress", "exec sleep 1000");
    ingress.restart = Restart::Always;
    supervisor.client.start(ingress).await.unwrap();
    supervisor.finish().await;
}

#[tokio::test]
async fn a_process_is_refused_when_the_cgroup_limit_is_reached() {
    let supervisor = Supervisor::start().await;
    let cgroups = cgroups_of(supervisor.dir.path());
    let mut limits = cgroups.iter().map(|dir| dir.join("cgroup.max.descendants"));
    if let Some(limit) = limits.find(|file| file.exists()) {
        fs::write(limit, "0").unwrap();
        let error = supervisor
            .client
            .start(sh("f-1", "true"))
            .await
            .unwrap_err();
        let errno = Some(libc::EAGAIN);
        assert_eq!(spawn_errno(&error), errno);
        assert!(error.to_string().contains("process limit"), "{error}");
    } else {
        skip("no cgroup at the top of the hierarchy");
    }
    supervisor.finish().await;
}

#[tokio::test]
async fn variables_that_are_too_long_for_the_kernel_or_the_socket_are_refused() {
    let supervisor = Supervisor::start().await;
    for bytes in [3 << 20, 33 << 20] {
        let mut spec = sh("f-1", "true");
        spec.env.insert("LARGE".into(), "x".repeat(bytes));
        let error = supervisor.client.start(spec).await.unwrap_err();
        assert!(error.to_string().contains("are too long"), "{error}");
    }
    supervisor.finish().await;
}
