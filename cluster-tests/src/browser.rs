//! Runs the scripts in `node/dashboard/journeys`, which drive Chromium.

use anyhow::{Result, ensure};
use serde_json::json;
use tokio::process::Command;

use crate::binaries::{binaries, source_root};
use crate::cluster::Cluster;
use crate::process::Role;
use crate::programs;

pub fn is_installed() -> bool {
    programs::installed("chromium").is_some()
        && source_root().join("node/dashboard/node_modules").exists()
}

/// The script gets the variables of the command line, and the nodes in `FLEET_TEST_NODES`.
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
    let status = Command::new("node")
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
        .status()
        .await?;
    ensure!(status.success(), "{script} has failed; its output is above");
    Ok(())
}
