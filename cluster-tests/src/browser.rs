//! Runs the scripts in `node/dashboard/journeys`, which drive Chromium.

use std::process::Stdio;

use anyhow::{Context as _, Result, ensure};
use serde_json::json;
use tokio::{
    io::{AsyncBufReadExt as _, BufReader},
    process::Command,
};

use crate::binaries::{binaries, source_root};
use crate::cluster::Cluster;
use crate::process::Role;
use crate::programs;

pub fn is_installed() -> bool {
    programs::installed("chromium").is_some()
        && source_root().join("node/dashboard/node_modules").exists()
}

/// The script gets the variables of the command line, and the nodes in `FLEET_TEST_NODES`.
#[allow(
    clippy::print_stdout,
    reason = "only what this process prints is in the report of a failed test"
)]
pub async fn run(cluster: &Cluster, script: &str) -> Result<()> {
    let mut nodes = Vec::new();
    for node in &cluster.nodes {
        // In this order they can be killed without one restarting another.
        let roles = [
            Role::Agent,
            Role::Supervisor,
            Role::Control,
            Role::Ingress,
            Role::Gateway,
        ];
        let pids: Result<Vec<_>> = roles
            .into_iter()
            .map(|role| Ok(node.process(role)?.pid))
            .collect();
        nodes.push(json!({"name": node.name, "host": node.http().ip(), "port": node.http().port(), "pids": pids?}));
    }
    let mut child = Command::new("node")
        .arg("--test-reporter=spec")
        .arg(
            source_root()
                .canonicalize()?
                .join("node/dashboard/journeys")
                .join(script),
        )
        .current_dir(cluster.path())
        .envs(cluster.cli.variables())
        .env("HOME", cluster.path())
        .env("FLEET_PROGRAM", &binaries()?.fleet)
        .env("FLEET_TEST_NODES", json!(nodes).to_string())
        .kill_on_drop(true)
        .stdout(Stdio::piped())
        .spawn()?;
    let mut lines = BufReader::new(child.stdout.take().context("no output")?).lines();
    while let Some(line) = lines.next_line().await? {
        println!("{line}");
    }
    let status = child.wait().await?;
    ensure!(status.success(), "{script} has failed; its output is above");
    Ok(())
}
