//! `fleet exec`, `cp` and `proxy` with frontends that are plain processes, not containers.

mod commands;
mod copy;
mod proxy;
mod round_trips;
mod streams;
mod terminal;

use anyhow::{Context as _, Result};
use fleet_cluster_tests::app::{self, Shop};
use fleet_cluster_tests::cluster::Cluster;
use fleet_cluster_tests::wait;
use fleet_proto::v1::{Event, Process};
use tokio::io::{AsyncRead, AsyncReadExt as _};
use tokio::process::Child;
use tokio::time::timeout;

#[tokio::test(flavor = "multi_thread")]
async fn exec_cp_and_proxy() -> Result<()> {
    let (cluster, admin) = start(1).await?;
    let cli = &cluster.cli;
    // Keep the number of frontends constant. The CPU use of commands counts as load of their
    // frontend, and could cause a scale-up.
    app::set_limits(cli, 2, 2).await?;
    commands::arguments_and_events(&cluster, &admin.id).await?;
    commands::errors(cli).await?;
    wait::retry_if_paused(async || commands::signals(cli).await).await?;
    terminal::shell(cli, &admin.id).await?;
    terminal::vi_and_top(cli).await?;
    copy::both_directions(&cluster, &admin.id).await?;
    proxy::forwards(&cluster).await?;
    round_trips::exec_takes_three_round_trips(&cluster).await?;
    commands::exit_codes(cli).await?;
    streams::large_pipe(cli).await?;
    cluster.end()
}

/// Starts a cluster with `examples/shop`. Also returns the frontend of its service `admin`.
async fn start(nodes: usize) -> Result<(Cluster, Process)> {
    let cluster = Cluster::start(nodes).await?;
    Shop::deploy(&cluster, "one").await?;
    let frontends = cluster.api(0)?.frontends(app::APP).await?;
    let admin = frontends
        .into_iter()
        .find(|frontend| frontend.service == "admin");
    Ok((cluster, admin.context("no frontend of admin")?))
}

async fn events_with(cluster: &Cluster, text: &str) -> Result<Vec<Event>> {
    let api = cluster.api(0)?;
    let mut events = wait::until("the events", async || api.events().await).await?;
    events.retain(|event| event.text.contains(text));
    Ok(events)
}

async fn read_line(pipe: &mut Option<impl AsyncRead + Unpin>) -> Result<String> {
    let (pipe, mut line) = (pipe.as_mut().context("no pipe")?, String::new());
    loop {
        match timeout(wait::DEFAULT_DEADLINE, pipe.read_u8()).await?? {
            b'\n' => return Ok(line),
            byte => line.push(byte.into()),
        }
    }
}

async fn exits_with(child: Child, code: i32) -> Result<()> {
    let output = timeout(wait::DEFAULT_DEADLINE, child.wait_with_output()).await??;
    anyhow::ensure!(
        output.status.code() == Some(code),
        "expected {code}: {output:?}"
    );
    Ok(())
}
