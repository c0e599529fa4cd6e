//! `fleetd gateway`: the process through which app traffic enters a node, and through which the
//! node's processes reach their destinations.

mod call_back;
mod inbound;
mod loopback;
mod outbound;
mod probes;
mod session;
pub(crate) mod state;

use std::{io, sync::Arc, time::Duration};

use anyhow::Context as _;
use fleet_local::{
    config::{Node, write_atomic},
    duties::Duties,
    inherited::{DuplicateFd, Inherited},
    signals::{Command, wait_for_command, watch_signals},
    status::Alarms,
};
use fleet_wire::Wire as _;
use futures::{FutureExt as _, future::BoxFuture};
use tokio::{
    io::Interest,
    net::{TcpListener, UnixListener, UnixStream},
    sync::watch,
    time::sleep,
};

use self::{loopback::LoopbackPorts, state::Gateway};
use crate::{
    dialer::Dialer,
    local::LocalRequest,
    sockets::{ERROR_PAUSE, KEEPALIVE},
    unix_socket,
};

/// The name under which the supervisor holds the gateway's socket.
pub const LISTENER: &str = "gateway";

/// How often the files are checked while no connection arrives.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// How long streams may continue when the node stops. Its frontends have ended by then.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(2);
/// Enough for the longest host name.
const MAX_LOCAL_REQUEST: usize = 512;

/// Runs the gateway until a signal arrives, and then until its streams have ended.
pub fn run(node: Node, duplicate: DuplicateFd) -> BoxFuture<'static, anyhow::Result<()>> {
    Box::pin(async move {
        fleet_local::descriptors::raise_limit();
        let mut inherited = Inherited::take(duplicate).context("cannot take over the socket")?;
        let listener = inherited.listeners(LISTENER).pop();
        let listener = TcpListener::from_std(listener.context("only the agent starts a gateway")?)?;
        let (commands, _signals) = watch_signals().context("cannot install signal handlers")?;

        let address = node
            .settings
            .advertise
            .with_port(listener.local_addr()?.port());
        let dialer = Dialer::new(node.trust.clone(), node.paths(), address.host(), KEEPALIVE);
        let gateway = Gateway::new(dialer, address.to_string());
        let serving = serve(&gateway, listener, commands).context("cannot listen")?;
        if let Err(error) = inherited.ready() {
            tracing::warn!(%error, "cannot notify the supervisor");
        }
        tracing::info!(%address, "the gateway is accepting connections");
        // The gateway reports no alarms. Control notices a missing session by itself.
        let (mut duties, own) = (Duties::new(&Alarms::default()), node.clone());
        duties.spawn("certificate files", move || {
            own.trust.clone().watch(own.paths())
        });
        duties.spawn("the session", move || {
            let session = session::run(gateway.clone(), node.clone());
            let retired = gateway.retired.clone();
            retired.run_until_cancelled_owned(session).map(drop)
        });
        serving.await;
        Ok(())
    })
}

/// Opens the sockets for this node's processes, and returns the future that serves all sockets.
pub(crate) fn serve(
    gateway: &Arc<Gateway>,
    listener: TcpListener,
    mut commands: watch::Receiver<Command>,
) -> io::Result<impl Future<Output = ()> + use<>> {
    let (gateway, ports) = (gateway.clone(), Arc::new(LoopbackPorts::default()));
    let local = unix_socket::listen(&gateway.dialer.paths.gateway_socket())?;
    ports.update(&gateway);
    Ok(async move {
        let work = async {
            tokio::select! {
                () = inbound::accept(&gateway, listener) => {}
                () = accept_local(&gateway, &ports, local) => {}
                () = probes::run(&gateway) => {}
                () = save_nodes(&gateway) => {}
                () = wait_for_command(&mut commands, Command::Retire) => {}
            }
            // Closing a stream could fail a request, such as the next one on a pooled connection to
            // a database. So a replaced gateway stays, with the tables of its successor.
            gateway.retire();
            ports.update(&gateway);
            let stopped = async {
                wait_for_command(&mut commands, Command::Stop).await;
                sleep(FLUSH_TIMEOUT).await;
            };
            tokio::select! {
                () = gateway.tasks.wait() => {}
                () = stopped => {}
            }
        };
        let poll = async {
            loop {
                sleep(POLL_INTERVAL).await;
                ports.update(&gateway);
            }
        };
        tokio::select! {
            () = work => {}
            () = poll => {}
        }
    })
}

async fn save_nodes(gateway: &Gateway) {
    let mut nodes = gateway.nodes.subscribe();
    let mut has_failed = false;
    nodes.mark_changed();
    while nodes.changed().await.is_ok() {
        let (path, bytes) = (
            gateway.dialer.paths.node_table(),
            nodes.borrow_and_update().encode(),
        );
        let write = tokio::task::spawn_blocking(move || match std::fs::read(&path) {
            Ok(stored) if stored == bytes => Ok(()),
            _ => write_atomic(&path, &bytes, 0o600),
        });
        let result = write.await.unwrap_or_else(|error| Err(error.into()));
        if let Err(error) = &result {
            if !has_failed {
                tracing::error!(%error, "cannot store the table of nodes; retrying");
            }
            sleep(POLL_INTERVAL).await;
            nodes.mark_changed();
        }
        has_failed = result.is_err();
    }
}

async fn accept_local(gateway: &Arc<Gateway>, ports: &Arc<LoopbackPorts>, listener: UnixListener) {
    loop {
        match listener.accept().await {
            Ok((client, _)) => gateway.spawn(serve_local(gateway.clone(), ports.clone(), client)),
            Err(_) => sleep(ERROR_PAUSE).await,
        }
    }
}

async fn serve_local(
    gateway: Arc<Gateway>,
    ports: Arc<LoopbackPorts>,
    client: UnixStream,
) -> io::Result<()> {
    let mut bytes = [0; MAX_LOCAL_REQUEST];
    let read = || unix_socket::receive(&client, &mut bytes);
    let (length, [socket, _]) = client.async_io(Interest::READABLE, read).await?;
    let confirm = || unix_socket::send(&client, &[1], &[]);
    match LocalRequest::decode(&bytes[..length]).map_err(io::Error::other)? {
        LocalRequest::Link(connect) => {
            let program = unix_socket::into_tcp(socket)?;
            // The keeper may exit after the reply, and its frontend then leaves the table.
            let relay = outbound::relay(&gateway, connect, program);
            confirm()?;
            gateway.spawn(relay);
            Ok(())
        }
        LocalRequest::Indirect(node) => {
            // A call-back would reach the successor, so the client must ask that one.
            let connect = gateway
                .retired
                .run_until_cancelled(call_back::connect(&gateway, node));
            unix_socket::send_socket(&client, connect.await.ok_or(io::ErrorKind::Interrupted)??)
        }
        LocalRequest::Reload(frontend) => {
            let has_failed = ports.update(&gateway).contains(&frontend);
            match has_failed || gateway.retired.is_cancelled() {
                true => Ok(()),
                false => confirm(),
            }
        }
    }
}
