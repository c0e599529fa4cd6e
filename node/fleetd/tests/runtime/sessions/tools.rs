//! fleet's own tools, which run inside a container: `pack` writes files as an archive for `fleet
//! cp`, and `connect` opens a TCP connection for `fleet proxy`.

use super::*;

#[tokio::test]
async fn a_tool_has_the_files_network_and_user_of_its_container() {
    let Some(node) = Node::start().await else {
        return;
    };
    for (user, host_network) in [("app", false), ("root", true)] {
        let main = "httpd -p 8000 -h /etc; echo ready; exec sleep 600";
        let layer = node.layer("private", &[("private", "private text")]);
        rustix::fs::chmod(layer.join("private"), 0o000.into()).unwrap();
        let spec = node.spec(main, |c| {
            c.layers.push(layer);
            c.config.user = user.into();
            c.config.working_dir = "/etc".into();
            c.host_network = host_network;
        });
        let frontend = Frontend(&node.runtime, &spec);
        frontend.launch().await;
        node.wait_for_output(spec.assignment.id, "ready").await;
        frontend
            .check(tool(&["pack", "group"]), 0, "web:x:33")
            .await;
        let (code, text) = match user {
            "root" => (0, "private text"),
            _ => (1, "denied"),
        };
        frontend
            .check(tool(&["pack", "/private"]), code, text)
            .await;
        // `/proc/self/exe` would exist if the tool were in the container's pid namespace.
        for path in [node.data_dir.to_str().unwrap(), "/proc/self/exe"] {
            frontend
                .check(tool(&["pack", path]), 1, "No such file")
                .await;
        }
        let mut proxy = frontend
            .start(tool(&["connect", "localhost", "8000"]))
            .await;
        proxy.write("GET /group HTTP/1.0\r\n\r\n", true).await;
        proxy.finish(0, "web:x:33").await;
    }
}

#[tokio::test]
async fn a_tool_loads_no_library_of_the_image() {
    let Some(node) = Node::start().await else {
        return;
    };
    let module = "libnss_compat.so.2";
    let Ok(code) = fs::read(format!(
        "/lib/{}-linux-gnu/{module}",
        std::env::consts::ARCH
    )) else {
        return fleet_testing::skip(format!("{module} is not installed"));
    };
    let layer = node.layer("nss", &[("etc/nsswitch.conf", "hosts: compat files\n")]);
    fs::create_dir(layer.join("lib")).unwrap();
    fs::write(layer.join("lib").join(module), code).unwrap();
    let main = "nc -l -p 8000 -e cat &
        until netstat -ltn | grep -q 8000; do sleep 0.05; done; echo ready; exec sleep 600";
    let spec = node.spec(main, |c| c.layers.push(layer));
    let keeper = node.launch(spec.clone()).await.pid.unwrap();
    node.wait_for_output(spec.assignment.id, "ready").await;
    // Upper case forces a lookup by the resolver, which the tool skips for `localhost`.
    let connect = tool(&["connect", "LOCALHOST", "8000"]);
    let mut proxy = Frontend(&node.runtime, &spec).start(connect).await;
    proxy.write("echo\n", false).await;
    proxy.expect("echo\n").await;

    let cgroup = fs::read_to_string(format!("/proc/{keeper}/cgroup")).unwrap();
    let maps = fs::read_dir("/proc").unwrap().flatten().find_map(|entry| {
        let read = |name| fs::read_to_string(entry.path().join(name)).unwrap_or_default();
        (read("cgroup") == cgroup && read("cmdline").contains("\0connect\0")).then(|| read("maps"))
    });
    let maps = maps.expect("the tool is in the frontend's cgroup");
    let is_loaded = |name| {
        maps.lines()
            .any(|line| line.contains(" r-xp ") && line.contains(name))
    };
    assert!(is_loaded("libc.so") && !is_loaded(module), "{maps}");
}

/// Commands (`fleet exec`), tools and jobs (`fleet run`) all see the volumes of the service.
#[tokio::test]
async fn commands_tools_and_jobs_have_the_mounts() {
    let Some(mut node) = Node::start().await else {
        return;
    };
    let mut settings = settings();
    settings.allow_privileged = true;
    node.restart_agent_with(settings).await;
    for privileged in [false, true] {
        let spec = |script| {
            let mut spec = node.spec(script, |_| {});
            spec.assignment.privileged = privileged;
            spec.assignment
                .mounts
                .push(crate::volumes::volume(1, "/data"));
            spec
        };
        let mut job =
            spec("printf '#!/bin/sh\\necho from the job' > /data/run; chmod +x /data/run");
        job.assignment.job = Some(AssignedJob::default());
        node.output(job).await;

        let spec = spec("echo ready; exec sleep 600");
        node.launch(spec.clone()).await;
        node.wait_for_output(spec.assignment.id, "ready").await;
        let frontend = Frontend(&node.runtime, &spec);
        frontend
            .check(command(&["/data/run"]), 0, "from the job")
            .await;
        frontend
            .check(tool(&["pack", "/data/run"]), 0, "from the job")
            .await;
    }
}
