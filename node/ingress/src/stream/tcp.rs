//! Accepts the TCP connections of a balancer, and connects each to an upstream.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Instant;

use fleet_network::Stream;
use fleet_network::relay::{Progress, Relay};
use rustix::net::sockopt;
use tokio::net::{TcpListener, TcpStream};

use super::forwarder::Forwarder;
use crate::clock::now_ms;
use crate::lifecycle::Phase;
use crate::limit;
use crate::limit::slots::{Slot, Slots};
use crate::net::{idle::IdleTimer, listener};
use crate::observe::Admission;
use crate::proxy::upstream::{RequestGuard, tcp_connect};
use crate::route::load::Outcome;
use crate::route::request_guard::Selection;
use crate::route::upstream::UpstreamId;

/// How many upstreams one connection tries before it waits for a new route table.
const MAX_ATTEMPTS: usize = 3;

/// Accepts connections until the future is dropped. While this port or the ingress is at its
/// connection limit, clients wait in the listen backlog.
pub(super) async fn accept(forwarder: Arc<Forwarder>, socket: TcpListener) {
    let port = Slots::new(forwarder.max_connections);
    loop {
        let slots = [
            (port.clone(), port.acquire().await),
            (forwarder.slots.clone(), forwarder.slots.acquire().await),
        ];
        let (client, peer) = match socket.accept().await {
            Ok(accepted) => accepted,
            Err(error) => {
                forwarder.proxy.observer.counters.accept_errors.increment();
                listener::back_off(&error).await;
                continue;
            }
        };
        let task_forwarder = Arc::clone(&forwarder);
        forwarder.server.connections.spawn(Box::pin(async move {
            if let Err(admission) = serve(&task_forwarder, client, peer.ip(), slots).await {
                task_forwarder.stats.count(admission);
            }
        }));
    }
}

/// Forwards one connection. An error is the reason why it was refused.
async fn serve(
    forwarder: &Forwarder,
    mut client: TcpStream,
    peer: IpAddr,
    mut slots: [(Slots, Slot); 2],
) -> Result<(), Admission> {
    // A refused client gets a reset. This fails only if the connection is already gone.
    let _ = client.set_zero_linger();
    let header = forwarder.server.proxy_header(&mut client, peer).await;
    let header = header.map_err(|_| Admission::Forbidden)?;
    let address = header.map_or(peer, |header| header.client.ip());
    for (slots, slot) in &mut slots {
        let assigned = slots.assign(slot, forwarder.server.untrusted(address));
        assigned.map_err(|_| Admission::Limited)?;
    }
    let _permits = forwarder.admit(address)?;
    let (guard, upstream) = connect(forwarder, address).await.inspect_err(|refusal| {
        let table = forwarder.proxy.router.current.load();
        if let (Admission::Unavailable, Some(route)) = (refusal, table.ports.get(&forwarder.port)) {
            route.environment.count_unanswered(route.pool);
        }
    })?;
    let _open = forwarder.stats.count_forwarded();
    let (stats, idle) = (&forwarder.stats, IdleTimer::new());
    let count = |sender: usize, progress| {
        if let Progress::Bytes(bytes) = progress {
            [&stats.received, &stats.sent][sender].add(bytes);
            idle.reset();
        }
    };
    let mut relay = Relay::new([Stream::Tcp(client), upstream]);
    let result = tokio::select! {
        result = relay.run(count) => result,
        () = idle.elapsed(forwarder.proxy.timeouts.tcp_idle) => Err(std::io::ErrorKind::TimedOut.into()),
        () = forwarder.expired(address, &guard, guard.drain_timeout(), Phase::Aborting) => {
            Err(std::io::Error::other("its drain time is over"))
        }
    };
    if let Err(error) = result {
        tracing::debug!(%address, frontend = guard.upstream.id, %error, "reset a connection");
    }
    Ok(())
}

/// Tries upstreams until one accepts. If none does, waits for the environment's routes to change
/// and tries again, for at most `hold_timeout` in total. The connection counts as in flight at the
/// upstream until the returned guard is dropped.
async fn connect(
    forwarder: &Forwarder,
    client: IpAddr,
) -> Result<(RequestGuard, Stream), Admission> {
    let mut tried = Vec::new();
    let (mut deadline, mut permit) = (None, None);
    loop {
        // Get the current revision (version) of the environment's routes before selecting an
        // upstream, so that no later change is missed.
        let revision = {
            let table = forwarder.proxy.router.current.load();
            let route = table.ports.get(&forwarder.port);
            Arc::clone(&route.ok_or(Admission::Unavailable)?.environment)
        };
        match forwarder.select(client, &tried) {
            Selection::Upstream(guard) if tried.len() < MAX_ATTEMPTS => {
                match attempt(forwarder, &guard, &tried).await {
                    Some(upstream) => return Ok((guard, upstream)),
                    None => tried.push(guard.upstream.id),
                }
                continue;
            }
            Selection::Upstream(_) | Selection::NoUpstream { .. } => {}
            Selection::Forbidden => return Err(Admission::Forbidden),
            Selection::Maintenance => return Err(Admission::Maintenance),
            Selection::UnknownHost => return Err(Admission::Unavailable),
        }
        permit = permit.or_else(|| revision.usage.hold());
        permit.as_ref().ok_or(Admission::Unavailable)?;
        let now = tokio::time::Instant::now();
        let deadline = *deadline.get_or_insert(now + revision.hold_timeout());
        let replaced = tokio::time::timeout_at(deadline, revision.wait_until_superseded());
        if now >= deadline || replaced.await.is_err() {
            return Err(Admission::Unavailable);
        }
        tried.clear();
    }
}

async fn attempt(
    forwarder: &Forwarder,
    guard: &RequestGuard,
    tried: &[UpstreamId],
) -> Option<Stream> {
    let started = Instant::now();
    let can_fail_over = || {
        let mut others = guard.alternatives(tried, now_ms(forwarder.proxy.started));
        tried.len() + 1 < MAX_ATTEMPTS && others.next().is_some()
    };
    let connect = tcp_connect::connect(&guard.upstream, &forwarder.proxy.dialer, &can_fail_over);
    match Box::pin(connect).await {
        Ok(upstream) => {
            guard.upstream.attempt_started();
            let latency = started.elapsed();
            forwarder.record(guard, Outcome::Connected { latency });
            // `tcp_connect` sets a short keepalive idle time, which suits HTTP. Lengthen it,
            // because there can be thousands of idle connections here.
            let _ = sockopt::set_tcp_keepidle(upstream.tcp(), limit::CLIENT_KEEPALIVE.idle);
            Some(upstream)
        }
        Err(error) => {
            tracing::debug!(frontend = guard.upstream.id, %error, "failed to connect to an upstream");
            if !error.is_local() {
                forwarder.record(guard, Outcome::Failed);
            }
            None
        }
    }
}
