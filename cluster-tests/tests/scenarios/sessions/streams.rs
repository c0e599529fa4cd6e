//! Data that is piped through `cat` in `fleet exec` arrives unchanged, also when fleet's own
//! processes are killed: the control process, the agent and the supervisor.

use std::ops::Range;
use std::process::Stdio;

use anyhow::{Context as _, Result, ensure};
use fleet_cluster_tests::cli::Cli;
use fleet_cluster_tests::long_run;
use fleet_cluster_tests::process::Role;
use fleet_cluster_tests::{faults, wait};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::process::{Child, ChildStdin, ChildStdout};
use tokio::time::timeout;

use super::{events_with, exits_with, start};

#[tokio::test(flavor = "multi_thread")]
async fn exec_survives_kills_of_control_agent_and_supervisor() -> Result<()> {
    let (mut cluster, admin) = start(3).await?;
    let frontend_node = cluster.index_of(&admin.node)?;
    let api_node = (frontend_node + 1) % 3;
    let script = "echo started >> ~/runs; cat; exit 42";
    let (client, stdin, mut stdout) = spawn(&cluster.cli_to(&[api_node, frontend_node]), script)?;
    // The writer stays ahead of the reader, so both directions have data in flight at each kill.
    let writer = tokio::spawn(write(stdin, 0..24));
    let kills = [
        (api_node, Role::Control),
        (frontend_node, Role::Agent),
        (frontend_node, Role::Supervisor),
        (frontend_node, Role::Control),
    ];
    for (first, (index, role)) in (0..).step_by(4).zip(kills) {
        read(&mut stdout, first..first + 4).await?;
        let node = &mut cluster.nodes[index];
        let victim = faults::kill(node, role).await?;
        if role == Role::Agent {
            node.start().await?;
        }
        faults::wait_for_replacement(node, &victim).await?;
    }
    read(&mut stdout, 16..24).await?;
    writer.await??;
    exits_with(client, 42).await?;
    ensure!(stdout.read(&mut [0]).await? == 0, "too much output");

    cluster.wait_until_ready().await?;
    let events = events_with(&cluster, "session opened").await?;
    ensure!(events.len() == 1, "{events:?}");
    let runs = cluster.cli.ok(&["exec", &admin.id, "cat ~/runs"]).await?;
    ensure!(runs.stdout == "started\n", "{runs}");
    cluster.end()
}

pub(super) async fn large_pipe(cli: &Cli) -> Result<()> {
    let mebibytes = if long_run() { 1024 } else { 64 };
    let (client, stdin, mut stdout) = spawn(cli, "cat")?;
    tokio::try_join!(write(stdin, 0..mebibytes), read(&mut stdout, 0..mebibytes))?;
    exits_with(client, 0).await?;
    ensure!(stdout.read(&mut [0]).await? == 0, "too much output");
    Ok(())
}

fn spawn(cli: &Cli, script: &str) -> Result<(Child, ChildStdin, ChildStdout)> {
    let mut command = cli.command(&["--timeout=10m", "exec", "admin", script])?;
    command.stdin(Stdio::piped()).stderr(Stdio::inherit());
    let mut child = command.kill_on_drop(true).spawn()?;
    let pipes = child.stdin.take().zip(child.stdout.take());
    pipes
        .map(|(stdin, stdout)| (child, stdin, stdout))
        .context("no pipes")
}

/// Returns about 1 MiB with every byte value. The pattern has an odd length, so it does not line up
/// with the stream's messages, and a lost, repeated or swapped message changes the data.
fn block(number: u32) -> Vec<u8> {
    let period: Vec<u8> = (0..=255).chain(format!("{number:07}").bytes()).collect();
    period.repeat(4000)
}

async fn write(mut stdin: ChildStdin, blocks: Range<u32>) -> Result<()> {
    for number in blocks {
        stdin.write_all(&block(number)).await?;
    }
    Ok(())
}

async fn read(stdout: &mut ChildStdout, blocks: Range<u32>) -> Result<()> {
    let mut received = block(0);
    for number in blocks {
        let read = timeout(wait::DEFAULT_DEADLINE, stdout.read_exact(&mut received)).await;
        read.with_context(|| format!("reading block {number}"))??;
        ensure!(received == block(number), "block {number} differs");
    }
    Ok(())
}
