//! Tests the empty directories, files, host paths, privileges and GPUs of frontends.

use std::{fs, os::unix::fs::symlink};

use fleet_model::{
    ids::VolumeId,
    manifest::Run,
    process::assignment::{Mount, MountSource},
};
use fleet_supervisor::ExitStatus;
use fleet_worker::{ContainerSettings, Step};

use crate::harness::{Node, as_step, settings, shell};

pub(crate) fn empty(name: &str, memory: bool, path: &str) -> Mount {
    let source = MountSource::Empty {
        name: name.into(),
        memory,
        size_limit: Some(1 << 20),
    };
    Mount::new(source, path)
}

pub(crate) fn file(content: &str, path: &str) -> Mount {
    Mount::new(MountSource::File(content.as_bytes().into()), path)
}

/// Whether the supervisor sees a mount under the test's directory.
fn is_mounted(node: &Node) -> bool {
    let mounts = fs::read_to_string(format!("/proc/{}/mountinfo", node.supervisor_pid));
    let temporary = node.data_dir.parent().unwrap();
    mounts.unwrap().contains(temporary.to_str().unwrap())
}

#[tokio::test]
async fn the_init_step_shares_empty_directories_that_end_with_the_frontend() {
    let Some(node) = Node::start().await else {
        return;
    };
    let mut main = node.spec("", |c| {
        c.config.cmd = vec!["/app/run".into()];
        c.config.user = "app".into();
        c.security.read_only_root = true;
    });
    let script = "#!/bin/sh\ncat /dev/shm/a /app/app.conf; stat -f -c %T /dev/shm; touch /app/b
        (echo > /app/app.conf) 2>&- || echo read-only; dd if=/dev/zero of=/dev/shm/b bs=1M count=2 2>&- || echo full";
    main.assignment.mounts = vec![
        file("config\n", "/app/app.conf"),
        file(script, "/etc/new/script"),
        empty("disk", false, "/app"),
        empty("disk", false, "/init"),
        empty("memory", true, "/dev/shm"),
    ];
    let mut init = main.clone();
    let prepare = "cp /etc/new/script /init/run; chmod +x /init/run; echo shared > /dev/shm/a";
    init.assignment.command = Some(Run::Argv(shell(prepare)));
    init.assignment.security.run_as_user = Some(5);
    let exit = node
        .runtime
        .run_step(&as_step(Step::Init, init))
        .await
        .unwrap();
    assert_eq!(exit.status(), ExitStatus::Code(0), "{exit:?}");
    assert!(is_mounted(&node));

    let want = ["shared", "config", "tmpfs", "read-only", "full"];
    assert_eq!(node.output(main).await, want);
    assert!(!is_mounted(&node));
    let leftovers = fs::read_dir(node.data_dir.join("worker/mounts"));
    assert_eq!(leftovers.unwrap().count(), 0);
}

#[tokio::test]
async fn a_symlink_in_the_image_cannot_redirect_a_mount_to_the_host() {
    let Some(node) = Node::start().await else {
        return;
    };
    let outside = tempfile::tempdir().unwrap();
    fs::set_permissions(
        &outside,
        std::os::unix::fs::PermissionsExt::from_mode(0o777),
    )
    .unwrap();
    let layer = node.layer("links", &[("other", "")]);
    symlink(outside.path(), layer.join("data")).unwrap();
    let mut spec = node.spec("echo kept > /data/sub/a; cat /data/conf", |c| {
        c.layers.push(layer)
    });
    spec.assignment.mounts = vec![
        Mount::new(MountSource::Volume(VolumeId(1)), "/data/sub"),
        file("config\n", "/data/conf"),
    ];
    assert_eq!(node.output(spec).await, ["config"]);
    assert_eq!(fs::read_dir(&outside).unwrap().count(), 0);
    assert!(node.data_dir.join("volumes/test/1/data/a").exists());
}

#[tokio::test]
async fn privileges_and_host_paths_need_allow_privileged() {
    let Some(mut node) = Node::start().await else {
        return;
    };
    let host = node.data_dir.join("host");
    fs::write(&host, "from the host\n").unwrap();
    let mut with_path = node.spec("cat /host; (echo > /host) 2>&- || echo read-only", |_| {});
    with_path.assignment.mounts.push(Mount {
        read_only: true,
        ..Mount::new(MountSource::Host(host.to_str().unwrap().into()), "/host")
    });
    let script = "echo $(cat /proc/self/uid_map) $(awk '/^Seccomp:/ {print $2}' /proc/self/status)
        mount -t tmpfs none /data; ls /dev/kmsg";
    let mut privileged = node.spec(script, |_| {});
    privileged.assignment.privileged = true;
    privileged
        .assignment
        .mounts
        .push(empty("a", false, "/data"));
    for spec in [&with_path, &privileged] {
        let error = node.runtime.launch(spec).await.unwrap_err();
        assert!(error.to_string().contains("allow_privileged"), "{error}");
    }

    node.restart_agent_with(ContainerSettings {
        allow_privileged: true,
        ..settings()
    })
    .await;
    assert_eq!(node.output(with_path).await, ["from the host", "read-only"]);
    assert_eq!(
        node.output(privileged).await,
        ["0 0 4294967295 0", "/dev/kmsg"]
    );
}

#[tokio::test]
async fn containers_get_distinct_gpus() {
    let Some(mut node) = Node::start().await else {
        return;
    };
    let cdi = tempfile::tempdir().unwrap();
    fs::write(cdi.path().join("driver.so"), "driver\n").unwrap();
    let device_node = |n| format!("{{path: /dev/gpu{n}, hostPath: /dev/zero}}");
    let device =
        |name, nodes| format!("{{name: '{name}', containerEdits: {{deviceNodes: [{nodes}]}}}}");
    let devices = [
        device("0", device_node(0)),
        device("1", device_node(1)),
        device("GPU-uuid", device_node(1)),
        device("all", format!("{}, {}", device_node(0), device_node(1))),
    ];
    let specification = format!(
        "cdiVersion: 0.5.0
kind: example.com/gpu
devices: [{}]
containerEdits:
  env: [VENDOR=example]
  mounts:
  - {{hostPath: {}/driver.so, containerPath: /lib/driver.so, options: [ro, bind]}}
  hooks:
  - {{hookName: createContainer, path: /bin/sh, args: [sh, -c, 'echo hook > /run/fleet-keeper/rootfs/hook']}}
",
        devices.join(", "),
        cdi.path().display()
    );
    fs::write(cdi.path().join("example.yaml"), specification).unwrap();
    let with_gpus = || ContainerSettings {
        cdi_dirs: vec![cdi.path().into()],
        ..settings()
    };
    let spec = |node: &Node| {
        let script = "echo has $(ls /dev/gpu*) $(head -c 3 /dev/gpu* | wc -c) $VENDOR $(cat /lib/driver.so /hook)
            sleep 999";
        let mut spec = node.spec(script, |c| c.config.user = "app".into());
        spec.assignment.gpus = 1;
        spec
    };
    let mut running = Vec::new();
    for gpu in 0..2 {
        node.restart_agent_with(with_gpus()).await;
        let id = node.launch(spec(&node)).await.id;
        let want = format!("/dev/gpu{gpu} 3 example driver hook");
        assert_eq!(node.wait_for_output(id, "has").await, want);
        running.push(id);
    }
    let error = node.runtime.launch(&spec(&node)).await.unwrap_err();
    assert!(error.to_string().contains("0 of the node's 2"), "{error}");

    node.runtime
        .stop(running[1], std::time::Duration::ZERO)
        .await
        .unwrap();
    let id = node.launch(spec(&node)).await.id;
    assert!(
        node.wait_for_output(id, "has")
            .await
            .starts_with("/dev/gpu1")
    );
}
