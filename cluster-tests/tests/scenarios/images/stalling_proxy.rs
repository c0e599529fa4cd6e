//! A TCP proxy that stalls responses, to pause an image build or pull at a known point.

use std::net::SocketAddr;

use anyhow::Result;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::task::JoinHandle;

#[derive(Clone, Copy, Default)]
struct State {
    stalled: bool,
    resumed: bool,
}

pub(super) struct StallingProxy {
    pub(super) address: SocketAddr,
    state: watch::Sender<State>,
    accept_task: JoinHandle<()>,
}

impl StallingProxy {
    /// Until [`StallingProxy::resume`] is called, each connection receives at most `limit` bytes
    /// from `server`.
    pub(super) async fn start(server: SocketAddr, limit: u64) -> Result<StallingProxy> {
        // A build cannot reach loopback. The test has its own network namespace.
        let listener = TcpListener::bind("0.0.0.0:0").await?;
        let state = watch::Sender::new(State::default());
        Ok(StallingProxy {
            address: ([127, 0, 0, 1], listener.local_addr()?.port()).into(),
            state: state.clone(),
            accept_task: tokio::spawn(async move {
                while let Ok((client, _)) = listener.accept().await {
                    tokio::spawn(forward(client, server, limit, state.clone()));
                }
            }),
        })
    }

    pub(super) fn has_stalled(&self) -> bool {
        self.state.borrow().stalled
    }

    pub(super) fn resume(&self) {
        self.state.send_modify(|state| state.resumed = true);
    }
}

impl Drop for StallingProxy {
    fn drop(&mut self) {
        self.accept_task.abort();
    }
}

async fn forward(
    client: TcpStream,
    server: SocketAddr,
    limit: u64,
    state: watch::Sender<State>,
) -> Result<()> {
    let (mut requests, mut to_client) = client.into_split();
    let (mut responses, mut to_server) = TcpStream::connect(server).await?.into_split();
    tokio::spawn(async move { tokio::io::copy(&mut requests, &mut to_server).await });
    if tokio::io::copy(&mut (&mut responses).take(limit), &mut to_client).await? == limit {
        state.send_modify(|state| state.stalled = true);
        state.subscribe().wait_for(|state| state.resumed).await?;
        tokio::io::copy(&mut responses, &mut to_client).await?;
    }
    Ok(to_client.shutdown().await?)
}
