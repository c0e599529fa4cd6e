//! Open sessions end when their user loses access.

use std::time::Instant;

use anyhow::{Result, ensure};
use fleet_cluster_tests::cluster::Cluster;
use fleet_cluster_tests::live_output::LiveOutput;
use fleet_cluster_tests::ssh::SshClient;
use fleet_cluster_tests::wait;

use super::{IDLE_APP, invite, project, refused};

const COMMAND: &str = "echo started; exec sleep 600";

#[tokio::test(flavor = "multi_thread")]
async fn logs_exec_and_ssh_end_on_every_node() -> Result<()> {
    if !SshClient::available() {
        return Ok(());
    }
    let cluster = Cluster::start(3).await?;
    let old_key = SshClient::add(&cluster, "old", &[]).await?;
    let app = project(&cluster, "shop", IDLE_APP).await?;
    app.cli.line("deploy -e qa").await?;
    for (name, change) in [
        ("ada", "user remove ada"),
        ("bob", "access grant bob viewer shop"),
        ("eve", "env protected qa ON"),
    ] {
        let (cli, token) = invite(&cluster, name, "developer", "shop").await?;
        let ssh = SshClient::generate(&cluster, name, "-t ed25519").await?;
        cli.with_stdin(&ssh.dir.join("key.pub"))
            .line(&format!("key add {name}"))
            .await?;
        ssh.fails("ssh prod.shop@node0 true", 255, "developer on shop/prod")
            .await?;
        let mut sessions = Vec::new();
        for node in 0..3 {
            let cli = cluster.cli_to(&[node]).with_env("FLEET_TOKEN", &token);
            for mut child in [
                cli.spawn(&["logs", "-f", "--since", "1h", "-e", "qa"])?,
                cli.spawn(&["exec", "web", "-e", "qa", "--", "sh", "-c", COMMAND])?,
                ssh.script(&format!(
                    "exec ssh -F config qa.shop@node{node} '{COMMAND}'"
                ))
                .spawn()?,
            ] {
                let mut output = LiveOutput::capture(&mut child)?;
                output.wait_for("started").await?;
                sessions.push((child, output));
            }
        }
        for (child, output) in &mut sessions {
            ensure!(
                child.try_wait()?.is_none(),
                "ended early: {}",
                output.so_far()
            );
        }
        let began = Instant::now();
        cluster.cli.line(change).await?;
        for (child, output) in &mut sessions {
            let status = tokio::time::timeout(wait::DEFAULT_DEADLINE, child.wait()).await??;
            ensure!(!status.success(), "{}", output.so_far());
        }
        eprintln!(
            "{change}: {} sessions had ended after {:?}",
            sessions.len(),
            began.elapsed()
        );
        refused(&cli, "logs -e qa", &[]).await?;
    }
    old_key.ok("ssh qa.shop@node1 true").await?;
    cluster.end()
}
