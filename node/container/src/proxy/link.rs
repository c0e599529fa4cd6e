//! Relays the TCP connections of one link from the container to the link's targets. A link is a
//! port of a resource or of another service that the container reaches by host name. Its targets
//! are the `host:port` addresses that serve that port.

use std::io;
use std::time::Duration;

use rustix::net::{SocketFlags, accept_with};
use tokio::net::{TcpListener, TcpStream, lookup_host};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use super::relay::{CONNECT_TIMEOUT, ERROR_PAUSE, FLUSH_TIMEOUT, Relay};
use super::sockets;
use super::udp::Targets;

/// The connect timeout while another target is left to try. It allows for one lost SYN.
const FAILOVER_TIMEOUT: Duration = Duration::from_secs(2);
/// One connection tries at most this many targets.
const MAX_ATTEMPTS: usize = 5;

/// Serves `listener` until `stop` closes. Connections are distributed round robin over the current
/// `targets`.
pub(super) async fn relay(
    listener: TcpListener,
    mut targets: impl FnMut() -> Targets,
    mut stop: watch::Receiver<()>,
) {
    // Each `Relay` holds a receiver until it has sent all data that the program in the container
    // wrote, so that this function can wait for that before it returns.
    let unflushed = watch::Sender::new(());
    // Each container starts at a different target. Otherwise the first connections of all
    // containers would go to the same target.
    let mut round_robin_index = std::process::id() as usize;
    let mut serve = |program: TcpStream| {
        round_robin_index = round_robin_index.wrapping_add(1);
        let (connect, unflushed) = (
            Box::pin(connect(targets(), round_robin_index)),
            unflushed.subscribe(),
        );
        tokio::spawn(async move {
            match connect.await {
                Some(target) => Relay::new(target, program, unflushed).await,
                // No target is reachable: reset the connection.
                None => drop(program.set_zero_linger()),
            }
        });
    };
    loop {
        tokio::select! {
            accepted = listener.accept() => match accepted {
                Ok((program, _)) => serve(program),
                Err(_) => sleep(ERROR_PAUSE).await,
            },
            _ = stop.changed() => break,
        }
    }
    // A program may connect, write and exit before its connection is accepted.
    while let Ok(socket) = accept_with(&listener, SocketFlags::NONBLOCK | SocketFlags::CLOEXEC) {
        TcpStream::from_std(socket.into())
            .into_iter()
            .for_each(&mut serve);
    }
    let _ = timeout(FLUSH_TIMEOUT, unflushed.closed()).await;
}

async fn connect(targets: Targets, round_robin_index: usize) -> Option<TcpStream> {
    let (first, attempts) = (
        round_robin_index.checked_rem(targets.len())?,
        targets.len().min(MAX_ATTEMPTS),
    );
    for attempt in 0..attempts {
        let limit = match attempt + 1 == attempts {
            true => CONNECT_TIMEOUT,
            false => FAILOVER_TIMEOUT,
        };
        let target = &targets[(first + attempt) % targets.len()];
        if let Ok(Ok(stream)) = timeout(limit, connect_to(target)).await {
            return Some(stream);
        }
    }
    None
}

async fn connect_to(target: &str) -> io::Result<TcpStream> {
    let mut result = Err(io::ErrorKind::NotFound.into());
    for address in lookup_host(target).await? {
        result = async { sockets::tcp(address)?.connect(address).await }.await;
        if result.is_ok() {
            break;
        }
    }
    result
}
