//! Tests the files, variables, user, privileges, limits and ports of a container.

use std::{
    fs,
    os::unix::fs::{MetadataExt as _, symlink},
};

use fleet_model::{ids::FrontendId, manifest::Run};
use fleet_supervisor::ExitStatus;
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpStream,
};

use crate::harness::{Container, FLEETD, Node, busybox, eventually, shell};

#[tokio::test]
async fn the_image_and_the_manifest_define_the_process() {
    let Some(node) = Node::start().await else {
        return;
    };
    let script =
        r#"id; echo $PWD $HOME $A $B $HOSTNAME $(hostname); printf '[%s]' "$0" "$@"; echo"#;
    let line = Run::Shell("'a b' ${B} '$B' ${UNSET}".into());
    for (command, arguments) in [(None, "[cmd]"), (Some(line), "[a b][x; y][$B][${UNSET}]")] {
        let mut spec = node.spec("", |c| {
            c.config.entrypoint = shell(script);
            c.config.cmd = vec!["cmd".into()];
            c.config.env = ["A", "B"].map(|name| (name.into(), "image".into())).into();
            c.config.working_dir = "/new/dir".into();
            c.config.user = "app".into();
            c.command = command;
        });
        spec.assignment.id = FrontendId(1);
        spec.assignment.variables.insert("B".into(), "x; y".into());
        // If this variable reached `fleetd keep` (the process that starts runc) or runc, their
        // dynamic loader would print an error.
        spec.assignment
            .variables
            .insert("LD_PRELOAD".into(), "/missing.so".into());
        let id = "uid=1000(app) gid=1001(app) groups=33(web),1001(app)";
        assert_eq!(
            node.output(spec).await,
            [id, "/new/dir /home/app image x; y web-1 web-1", arguments]
        );
    }
}

#[tokio::test]
async fn a_line_with_shell_syntax_runs_as_written() {
    let Some(node) = Node::start().await else {
        return;
    };
    let cases: [(&[&str], &str, &[&str]); 3] = [
        (&[], "echo a && echo b | tr b c", &["a", "c"]),
        (&["env", "VIA=entry"], "echo a; echo $VIA", &["a", "entry"]),
        (&["echo"], "${UNSET:-a} $(echo b)", &["a b"]),
    ];
    for (entrypoint, line, output) in cases {
        let spec = node.spec("", |c| {
            c.config.entrypoint = entrypoint.iter().map(|word| (*word).into()).collect();
            c.command = Some(Run::Shell(line.into()));
        });
        assert_eq!(node.output(spec).await, output);
    }
}

#[tokio::test]
async fn an_init_system_of_the_image_is_pid_1() {
    let Some(node) = Node::start().await else {
        return;
    };
    let files = [
        ("init", "#!/bin/sh\necho $$\n"),
        ("wrapper", "#!/bin/sh\nexec \"$@\"\n"),
        ("starter", "#!/bin/sh\n  exec /init\n"),
    ];
    let layer = node.layer("s6", &files);
    for argv in [&["/init"][..], &["/wrapper", "/init"], &["/starter"]] {
        let spec = node.spec("", |c| {
            c.layers.push(layer.clone());
            c.config.cmd = argv.iter().map(|word| (*word).into()).collect();
        });
        assert_eq!(node.output(spec).await, ["1"]);
    }
}

#[tokio::test]
async fn layers_stack_in_order_may_repeat_and_stay_unchanged() {
    let Some(node) = Node::start().await else {
        return;
    };
    let names = (1..127).map(|n| n.to_string());
    let layers: Vec<_> = names
        .map(|n| node.layer(&n, &[("top", &n), (&format!("all/{n}"), "")]))
        .collect();
    let repeated = [1, 2, 1].map(|n| layers[n - 1].clone()).into();
    let script = "echo $(cat top) $(ls all | wc -l) $(stat -c %u:%g top); echo x > top; rm -r all";
    for (layers, want) in [(layers, "126 126 0:0"), (repeated, "1 2 0:0")] {
        let spec = node.spec(script, |c| c.layers.extend(layers));
        assert_eq!(node.output(spec).await, [want]);
    }
}

#[tokio::test]
async fn an_entrypoint_drops_privileges_and_serves_on_port_80() {
    let Some(node) = Node::start().await else {
        return;
    };
    let script = "mkdir /www; chown app /www; ln -s /dev/stdout /log
        exec su app -c 'set -e; echo ready >> /log; echo > /dev/stderr; touch /dev/shm/file
            id -un > /www/index.html; exec httpd -f -p ${PORT} -h /www'";
    for (port, host_network) in [(20_001, false), (20_002, false), (20_003, true)] {
        let mut spec = node.spec(script, |c| c.host_network = host_network);
        (spec.port, spec.assignment.manifest_port) = (Some(port), Some(80));

        let id = node.launch(spec).await.id;
        node.wait_for_output(id, "ready").await;
        let connect = async || TcpStream::connect(("127.0.0.1", port)).await.ok();
        let mut stream = eventually("the port opens", connect).await;
        stream.write_all(b"GET / HTTP/1.0\r\n\r\n").await.unwrap();
        let mut response = String::new();
        stream.read_to_string(&mut response).await.unwrap();
        assert!(response.ends_with("\r\napp\n"), "{response}");
    }
}

#[tokio::test]
async fn the_security_context_changes_the_default_restrictions() {
    let Some(node) = Node::start().await else {
        return;
    };
    // Prints uid:gid, the capability mask, NoNewPrivs, the seccomp mode, and a word for each
    // operation that succeeds (`root`: writing to `/`). The last two paths are hidden, so they must
    // print nothing.
    let script = "echo $(id -u):$(id -g) $(awk '/^(CapEff|NoNewPrivs|Seccomp):/ {print $2}' /proc/self/status) \
        $(touch /file 2>&- && echo root) $(touch /data/file 2>&- && echo volume) \
        $(unshare -U true 2>&- && echo unshare) $(ls /sys/firmware) $(cat /proc/timer_list 2>&-)";
    let check = async |want: &str, change: fn(&mut Container)| {
        let spec = node.spec(script, |c| {
            c.config.volumes = vec!["/data".into()];
            change(c);
        });
        assert_eq!(node.output(spec).await, [want]);
    };
    check("0:0 00000000800405fb 0 2 root volume", |_| {}).await;
    check("0:0 0000000000002000 1 2 volume", |c| {
        c.security.drop_capabilities.insert("ALL".into());
        c.security.add_capabilities.insert("NET_RAW".into());
        c.security.no_new_privileges = true;
        c.security.read_only_root = true;
    })
    .await;
    check("0:0 000001fffffffffe 0 2 root volume unshare", |c| {
        c.security.add_capabilities.insert("ALL".into());
        c.security.drop_capabilities.insert("CHOWN".into());
    })
    .await;
    check("5:6 0000000000000000 0 0 unshare", |c| {
        c.security.run_as_user = Some(5);
        c.security.run_as_group = Some(6);
        c.security.run_as_non_root = true;
        c.security.unconfined = true;
    })
    .await;
}

#[tokio::test]
async fn a_restarted_agent_does_not_reuse_the_uids_of_a_running_container() {
    let Some(mut node) = Node::start().await else {
        return;
    };
    let mut maps = Vec::new();
    // The test node has four uid ranges, and a frontend's id determines which one is tried first.
    // That is the same range for ids 1 and 5, so the second frontend must get another.
    for id in [FrontendId(1), FrontendId(5)] {
        let mut spec = node.spec("echo map $(cat /proc/self/uid_map); sleep 999", |_| {});
        spec.assignment.id = id;
        node.launch(spec).await;
        maps.push(node.wait_for_output(id, "map").await);
        node.restart_agent().await;
    }
    assert_eq!(maps, [101, 102].map(|n| format!("0 {} 65536", n << 16)));
}

#[tokio::test]
async fn files_and_variables_are_hidden_from_users_of_the_host() {
    let Some(node) = Node::start().await else {
        return;
    };
    let mut spec = node.spec("echo ready; sleep 999", |_| {});
    spec.assignment
        .variables
        .insert("TOKEN".into(), "top-secret".into());
    let frontend = node.launch(spec).await;
    node.wait_for_output(frontend.id, "ready").await;
    for directory in ["worker/layers", "worker/containers", "run/fifos"] {
        let metadata = fs::metadata(node.data_dir.join(directory)).unwrap();
        assert_eq!((metadata.uid(), metadata.mode() & 0o777), (0, 0o700));
    }
    let arguments = format!("/proc/{}/cmdline", frontend.pid.unwrap());
    let search =
        r#"find "$0" "$1" /run/fleet-keeper -type f -exec grep -l top-secret {} \; || true"#;
    assert_eq!(
        busybox(&[
            "sh",
            "-c",
            search,
            node.data_dir.to_str().unwrap(),
            &arguments
        ]),
        ""
    );
}

#[tokio::test]
async fn the_memory_limit_is_visible_and_enforced() {
    let Some(node) = Node::start().await else {
        return;
    };
    if !node.runtime.capabilities().memory_limit {
        return fleet_testing::skip("no memory controller");
    }
    let script = "cd /sys/fs/cgroup; cat memory.max 2>&- || cat memory/memory.limit_in_bytes
        exec dd if=/dev/zero of=/dev/null bs=512M count=1";
    let mut spec = node.spec(script, |_| {});
    spec.assignment.limits.memory_bytes = Some(128 << 20);
    let exit = node.run(spec).await;
    assert_eq!(exit.output.last().unwrap(), "134217728");
    assert_eq!(
        (exit.status(), exit.out_of_memory),
        (ExitStatus::Signal(9), true)
    );
}

#[tokio::test]
async fn the_last_line_explains_why_a_program_cannot_start() {
    let Some(node) = Node::start().await else {
        return;
    };
    let layer = node.layer(
        "bad",
        &[
            ("env", "#!/bin/env sh\r\n"),
            ("crlf", "#!/bin/sh\r\n"),
            ("bash", "#! /bin/bash -e\n"),
        ],
    );
    fs::copy("/bin/true", layer.join("dynamic")).unwrap();
    for (program, code, want) in [
        ("absent", 127, "\"absent\" not found in the image (PATH"),
        ("/etc", 126, "not an executable file"),
        ("./crlf", 126, "CRLF line endings"),
        ("./env", 126, "CRLF line endings"),
        ("/bash", 126, "needs \"/bin/bash\""),
        ("/dynamic", 126, "needs \"/lib"),
    ] {
        let spec = node.spec("", |c| {
            c.layers.push(layer.clone());
            c.config.cmd = vec![program.into()];
        });
        let exit = node.run(spec).await;
        assert!(exit.output.last().unwrap().contains(want), "{exit:?}");
        assert_eq!(exit.status(), ExitStatus::Code(code));
    }
}

#[tokio::test]
async fn a_symlink_or_fifo_as_passwd_and_root_under_run_as_non_root_fail_the_start() {
    let Some(node) = Node::start().await else {
        return;
    };
    let outside = node.data_dir.join("passwd");
    fs::write(&outside, "guest:x:5:5::/:\n").unwrap();
    let [link, fifo] = ["link", "fifo"].map(|name| node.layer(name, &[("etc/group", "")]));
    symlink(outside, link.join("etc/passwd")).unwrap();
    busybox(&["mkfifo", fifo.join("etc/passwd").to_str().unwrap()]);
    for (layer, user, want) in [
        (Some(link), "guest", "\"guest\" is not in /etc/passwd"),
        (Some(fifo), "5", "not a regular file"),
        (None, "", "runAsNonRoot is set"),
    ] {
        let spec = node.spec("true", |c| {
            c.layers.extend(layer);
            c.config.user = user.into();
            c.security.run_as_non_root = true;
        });
        let exit = node.run(spec).await;
        assert!(exit.output.last().unwrap().contains(want), "{exit:?}");
    }
}

#[tokio::test]
async fn an_invalid_configuration_is_refused_before_the_start() {
    let Some(node) = Node::start().await else {
        return;
    };
    let assert_refused = |want: &str, change: fn(&mut Container)| {
        let error = node
            .runtime
            .prepare(&node.spec("true", change))
            .unwrap_err();
        assert!(error.to_string().contains(want), "{error}");
    };
    assert_refused("neither ENTRYPOINT nor CMD", |c| c.config.cmd.clear());
    assert_refused("no files", |c| c.layers.clear());
    assert_refused("STOPSIGNAL", |c| c.config.stop_signal = Some("X".into()));
    assert_refused("quote", |c| c.command = Some(Run::Shell("a '".into())));
}

#[tokio::test]
async fn container_detection_names_the_runtime_and_leaves_no_files() {
    let Some(node) = Node::start().await else {
        return;
    };
    let scratch = node.data_dir.join("scratch");
    let line = fleet_container::probe(FLEETD.as_ref(), &scratch).unwrap();
    assert!(line.starts_with("runc 1."), "{line}");
    assert_eq!(fs::read_dir(scratch).unwrap().count(), 0);
}
