//! Builds with a build command in the manifest. The generated files are served, the output is
//! streamed and stored, a failing command fails the build, and the build survives a killed agent.

use std::path::PathBuf;

use anyhow::{Context as _, Result, ensure};
use fleet_cluster_tests::cluster::{Cluster, DOMAIN};
use fleet_cluster_tests::process::Role;
use fleet_cluster_tests::{faults, wait, workload};

/// The manifest of an app that serves its directory.
const MANIFEST: &str = "services:
  web:
    build: {path: ., command: \"python3 make.py\", args: [COLOUR=green]}
    command: [/usr/bin/python3, -m, http.server, \"${PORT}\"]
    port: 8000
    health: /fleet.yml
";

const BUILD_SCRIPT: &str = "import os
print('making', os.environ['COLOUR'], 'for', os.environ['APP'], flush=True)
open('generated.txt', 'w').write(os.environ['COLOUR'])
assert 'SECRET' not in os.environ
";

const FAILING_SCRIPT: &str = "import sys
print('looking for a header', flush=True)
sys.exit('no such header')
";

const WAITING_SCRIPT: &str = "import os, time
print('begun', flush=True)
while not os.path.exists(os.environ['GATE']): time.sleep(0.1)
open('generated.txt', 'w').write('slow')
print('done', flush=True)
";

#[tokio::test(flavor = "multi_thread")]
async fn the_output_of_a_build_command_is_served() -> Result<()> {
    let mut cluster = Cluster::start(3).await?;
    let sources = cluster.path().join("maker");
    std::fs::create_dir(&sources)?;
    let write = |name: &str, text: &str| std::fs::write(sources.join(name), text);
    write("fleet.yml", MANIFEST)?;
    write("make.py", BUILD_SCRIPT)?;
    let cli = cluster.cli.in_dir(&sources);
    cli.ok(&["apps", "create", "maker"]).await?;
    cli.ok(&["env", "set", "SECRET=hush"]).await?;

    // The output is streamed during the build, and every node returns it afterwards.
    let build_output = cli.ok(&["build"]).await?;
    ensure!(
        build_output.stdout.contains("making green for maker"),
        "{build_output}"
    );
    let build = value_after(&build_output.stdout, "Build: ")?;
    for node in 0..cluster.nodes.len() {
        let logs = cluster.cli_to(&[node]);
        let logs = logs.ok(&["builds", "logs", &build, "-a", "maker"]).await?;
        ensure!(logs.stdout.contains("making green for maker"), "{logs}");
    }
    let release = value_after(&build_output.stdout, "Release: ")?;
    cli.ok(&["releases", "promote", &release]).await?;
    ensure!(
        get_generated_file(&cluster).await? == "green",
        "the generated file is not served"
    );

    // A failing command fails the build and leaves the served release unchanged.
    write("make.py", FAILING_SCRIPT)?;
    let failed = cli.expect_failure(1, &["exited with status 1", "no such header"], &["build"]);
    let failed = failed.await?;
    ensure!(failed.stdout.contains("looking for a header"), "{failed}");
    let build_list = cli.ok(&["builds"]).await?;
    let newest = build_list.stdout.lines().nth(1).context("no build")?;
    ensure!(newest.contains("failed"), "{build_list}");
    let failed_build_id = newest.split_whitespace().next().context("no id")?;
    let logs = cli.ok(&["builds", "logs", failed_build_id]).await?;
    ensure!(logs.stdout.ends_with("no such header\n"), "{logs}");
    ensure!(
        get_generated_file(&cluster).await? == "green",
        "the failed build changed the served file"
    );

    kill_agents_during_build(&mut cluster, &sources).await?;
    cluster.end()
}

/// Kills each node's agent. The build command must run exactly once.
async fn kill_agents_during_build(cluster: &mut Cluster, sources: &std::path::Path) -> Result<()> {
    // The build waits until the test creates this file. /dev/shm is the only directory that both
    // the test and a build command can see.
    let resume_file = PathBuf::from(format!("/dev/shm/fleet-gate-{}", std::process::id()));
    let manifest = MANIFEST.replace("COLOUR=green", &format!("GATE={}", resume_file.display()));
    std::fs::write(sources.join("fleet.yml"), manifest)?;
    std::fs::write(sources.join("make.py"), WAITING_SCRIPT)?;
    let cli = cluster.cli.in_dir(sources);
    let build_command = cli.spawn(&["build"])?;
    let running = || async {
        let build_list = cli.ok(&["builds"]).await?;
        let newest = build_list.stdout.lines().nth(1).context("no build")?;
        ensure!(newest.contains("running"), "{build_list}");
        let id = newest.split_whitespace().next().context("no id")?;
        Ok(id.to_owned())
    };
    let build = wait::until("the build to run", running).await?;
    // The log file of the build command: attempt 1 of the build, step 0.
    let step = format!("logs/b-{}-1.0/current", build.to_lowercase());
    wait::until("the step to begin", async || {
        let logs = cluster.dirs().into_iter().map(|dir| dir.join(&step));
        let has_begun = logs
            .filter_map(|log| std::fs::read_to_string(log).ok())
            .any(|log| log.contains("begun"));
        ensure!(has_begun, "{step} has no output yet");
        Ok(())
    })
    .await?;
    for node in &cluster.nodes {
        faults::kill(node, Role::Agent).await?;
    }
    std::fs::write(&resume_file, "")?;
    for node in &mut cluster.nodes {
        node.start().await?;
    }
    let build_output = build_command.wait_with_output().await;
    std::fs::remove_file(&resume_file)?;
    let build_output = build_output?;
    let stdout = String::from_utf8_lossy(&build_output.stdout).into_owned();
    ensure!(build_output.status.success(), "{stdout}");
    ensure!(stdout.matches("begun").count() == 1, "{stdout}");
    ensure!(stdout.matches("done").count() == 1, "{stdout}");
    cluster.wait_until_ready().await?;
    let release = value_after(&stdout, "Release: ")?;
    cli.ok(&["releases", "promote", &release]).await?;
    ensure!(
        get_generated_file(cluster).await? == "slow",
        "the generated file is not served"
    );
    Ok(())
}

fn value_after(text: &str, prefix: &str) -> Result<String> {
    let mut lines = text.lines();
    let found = lines.find_map(|line| line.strip_prefix(prefix));
    found
        .map(str::to_owned)
        .with_context(|| format!("no {prefix:?} in {text}"))
}

async fn get_generated_file(cluster: &Cluster) -> Result<String> {
    let host = format!("web.prod.maker.{DOMAIN}");
    let response = workload::get(cluster.nodes[0].http(), &host, "/generated.txt").await;
    let body = response.body();
    body.map(str::to_owned)
        .with_context(|| format!("{:?}", response.outcome))
}
