//! Accepts client connections, and serves each until it closes, reaches its idle timeout, or the
//! process drains.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use fleet_trust::WebStream;
use rustls::HandshakeKind;
use tokio::net::{TcpListener, TcpStream};
use tokio_util::task::TaskTracker;

use super::connection_driver::drive;
use super::context::{Activity, ConnectionContext};
use super::http1::{hyper_conn, server_conn};
use super::http2;
use super::tls::handshake::Handshaker;
use super::tls::redirect::Transport;
use super::validating_stream::{Protocol, detect_protocol};
use crate::config::Network;
use crate::lifecycle::{Phase, reached};
use crate::limit;
use crate::limit::connection_limits::{ConnectionLimiter, PerIpLimits};
use crate::limit::slots::{Slot, Slots};
use crate::net::client_stream::{ClientStream, tls_version};
use crate::net::listener;
use crate::net::write_timeout::WriteTimeout;
use crate::protocol::forwarded_headers::Client;
use crate::protocol::proxy_protocol::{self, ProxyHeader};
use crate::protocol::x_forwarded_for::TrustedProxies;
use crate::proxy::Proxy;

/// Serves the connections of all listeners.
#[derive(Debug)]
pub(crate) struct Server {
    proxy: Arc<Proxy>,
    /// Connections from these networks must begin with a PROXY header.
    proxy_protocol_sources: Vec<Network>,
    trusted: Arc<TrustedProxies>,
    pub(crate) connection_limiter: ConnectionLimiter,
    slots: Slots,
    pub(crate) connections: TaskTracker,
}

#[derive(Clone, Debug)]
pub(crate) enum ListenerKind {
    /// Plain HTTP. `https` is the port for redirects, if HTTPS is served.
    Plain {
        https: Option<u16>,
    },
    Tls(Arc<Handshaker>),
}

/// Where a connection comes from, according to the socket and the PROXY header.
#[derive(Clone, Copy, Debug)]
struct Origin {
    address: SocketAddr,
    /// The port that the client connected to.
    port: u16,
    /// A load balancer has terminated the client's TLS.
    tls: bool,
    /// The socket's peer or the address in the PROXY header is a trusted proxy.
    trusted: bool,
}

impl Origin {
    /// Returns the client for the `X-Forwarded-*` headers. `scheme` is that of the connection to
    /// the ingress; if a load balancer has terminated TLS, the client's scheme is `https`.
    fn client(self, scheme: &'static str) -> Client {
        let Self { address, port, .. } = self;
        match self.tls {
            true => Client::via_proxies(&[address.ip()], address, port, [scheme, "https"]),
            false => Client::new(address, port, scheme),
        }
    }
}

impl Server {
    pub(crate) fn new(
        proxy: Arc<Proxy>,
        proxy_protocol_sources: Vec<Network>,
        trusted: Vec<Network>,
        per_ip: PerIpLimits,
    ) -> Self {
        let per_ip_table = Arc::clone(&proxy.per_ip);
        let connection_limiter =
            ConnectionLimiter::new(per_ip_table, trusted.clone(), per_ip, proxy.started);
        let trusted = Arc::new(TrustedProxies::new(trusted));
        Self {
            proxy,
            proxy_protocol_sources,
            trusted,
            connection_limiter,
            slots: Slots::new(limit::MAX_CLIENT_CONNECTIONS),
            connections: TaskTracker::new(),
        }
    }

    /// Accepts connections until the process begins to drain. Those already accepted continue, and
    /// the backlog is left to the next process on the socket. `port` is the public port, which
    /// upstreams get in `X-Forwarded-Port`.
    pub(crate) async fn accept(
        self: Arc<Self>,
        listener: TcpListener,
        port: u16,
        kind: ListenerKind,
    ) {
        let mut phase = self.proxy.lifecycle.watch();
        let mut closing = std::pin::pin!(reached(&mut phase, Phase::Draining));
        loop {
            let accepted = async {
                let slot = self.slots.acquire().await;
                listener.accept().await.map(|accepted| (slot, accepted))
            };
            tokio::select! {
                biased;
                () = &mut closing => return,
                accepted = accepted => match accepted {
                    Ok((slot, (stream, peer))) => {
                        self.proxy.observer.counters.accepted.increment();
                        self.spawn_connection(stream, peer, port, kind.clone(), slot);
                    }
                    Err(error) => {
                        self.proxy.observer.counters.accept_errors.increment();
                        listener::back_off(&error).await;
                    }
                },
            }
        }
    }

    fn spawn_connection(
        self: &Arc<Self>,
        stream: TcpStream,
        address: SocketAddr,
        port: u16,
        kind: ListenerKind,
        slot: Slot,
    ) {
        let server = Arc::clone(self);
        let origin = Origin {
            address,
            port,
            tls: false,
            trusted: self.trusted.contains(address.ip()),
        };
        // Boxed, because the runtime copies a task's future several times.
        self.connections.spawn(Box::pin(async move {
            if let Err(error) = server.serve(stream, origin, kind, slot).await {
                if is_malformed(&error) {
                    server.proxy.observer.counters.malformed.increment();
                }
                tracing::debug!(%address, %error, "a client connection ended with an error");
            }
        }));
    }

    async fn serve(
        &self,
        mut stream: TcpStream,
        mut origin: Origin,
        kind: ListenerKind,
        mut slot: Slot,
    ) -> std::io::Result<()> {
        let mut phase = self.proxy.lifecycle.watch();
        let established = async {
            self.read_origin(&mut stream, &mut origin).await?;
            let (address, tls) = (origin.address.ip(), matches!(kind, ListenerKind::Tls(_)));
            let assigned = self.slots.assign(&mut slot, self.untrusted(address));
            let ip_permit = assigned.and_then(|()| self.connection_limiter.acquire(address, tls));
            let ip_permit =
                ip_permit.inspect_err(|_| self.proxy.observer.counters.refused.increment())?;
            self.establish(stream, origin, kind)
                .await
                .map(|established| (established, ip_permit))
        };
        let established = tokio::select! {
            biased;
            established = established => established,
            () = reached(&mut phase, Phase::ClosingIdle) => return Ok(()),
        };
        let (Some((stream, transport)), ip_permit) = established? else {
            return Ok(());
        };
        let tls = tls_version(&stream);
        let mut stream = WriteTimeout::new(stream, self.proxy.timeouts.send)
            .with_permits((Some(slot), ip_permit));
        // Trusted proxies get a longer time for the first request, because they open connections in
        // advance.
        let (read_timeout, idle) = match origin.trusted {
            true => (
                self.proxy.timeouts.proxy_idle,
                self.proxy.timeouts.proxy_idle,
            ),
            false => (limit::HEAD_TIMEOUT, self.proxy.timeouts.idle),
        };
        let result = tokio::select! {
            biased;
            result = tokio::time::timeout(read_timeout, detect_protocol(&mut stream)) => result,
            () = reached(&mut phase, Phase::ClosingIdle) => return Ok(()),
        };
        let Some((protocol, first)) = result.unwrap_or(Ok(None))? else {
            return Ok(());
        };
        let activity = Activity::new(stream.written(), idle);
        let context = Arc::new(ConnectionContext {
            proxy: Arc::clone(&self.proxy),
            trusted_proxies: Arc::clone(&self.trusted),
            client: origin.client(transport.scheme()),
            from_proxy: origin.trusted,
            transport,
            tls,
            activity,
        });
        if protocol == Protocol::Http2 {
            return Box::pin(http2::serve(stream, first, &context, phase)).await;
        }
        // Serve requests without hyper (the fast path) until one needs hyper, which then keeps the
        // connection.
        let fast_path = std::pin::pin!(server_conn::serve(stream, first, &context));
        let activity = &context.activity;
        let fast_path = drive(
            fast_path,
            |_| activity.close(),
            Phase::ClosingIdle,
            activity,
            phase.clone(),
        );
        match fast_path.await.transpose()?.flatten() {
            Some((stream, first)) => {
                Box::pin(hyper_conn::serve(stream, first, &context, phase)).await
            }
            None => Ok(()),
        }
    }

    /// Returns `None` for a trusted proxy, which connects for many clients.
    pub(crate) fn untrusted(&self, client: IpAddr) -> Option<IpAddr> {
        (!self.trusted.contains(client)).then_some(client)
    }

    /// Reads the client's address from the PROXY header if the peer is a load balancer, that is, in
    /// `proxy_protocol_sources`. A missing header is an error, because the requests would be
    /// attributed to the load balancer.
    pub(crate) async fn proxy_header(
        &self,
        stream: &mut TcpStream,
        peer: IpAddr,
    ) -> std::io::Result<Option<ProxyHeader>> {
        if !self
            .proxy_protocol_sources
            .iter()
            .any(|network| network.contains(peer))
        {
            return Ok(None);
        }
        let read = tokio::time::timeout(limit::HEAD_TIMEOUT, proxy_protocol::read(stream));
        let read = Box::pin(read).await;
        let read = match read {
            Ok(read) => read.map_err(std::io::Error::other),
            Err(elapsed) => Err(elapsed.into()),
        };
        read.inspect_err(|_| self.proxy.observer.counters.refused.increment())
    }

    async fn read_origin(
        &self,
        stream: &mut TcpStream,
        origin: &mut Origin,
    ) -> std::io::Result<()> {
        if let Some(header) = self.proxy_header(stream, origin.address.ip()).await? {
            *origin = Origin {
                address: header.client,
                port: header.local.port(),
                tls: header.tls,
                trusted: origin.trusted || self.trusted.contains(header.client.ip()),
            };
        }
        Ok(())
    }

    /// Performs the TLS handshake, if any. Returns `None` for an ACME challenge, which ends after
    /// the handshake.
    async fn establish(
        &self,
        tcp: TcpStream,
        origin: Origin,
        kind: ListenerKind,
    ) -> std::io::Result<Option<(ClientStream, Transport)>> {
        match kind {
            ListenerKind::Plain { https } => {
                Ok(Some((ClientStream::Left(tcp), Transport::Plain { https })))
            }
            ListenerKind::Tls(handshaker) => {
                let client = self.untrusted(origin.address.ip());
                let result = Box::pin(handshaker.accept(client, tcp)).await;
                let counters = &self.proxy.observer.counters;
                match &result {
                    Ok(Some(stream)) if is_resumed(stream) => {
                        counters.resumed_handshakes.increment()
                    }
                    Ok(_) => counters.full_handshakes.increment(),
                    Err(_) => counters.failed_handshakes.increment(),
                }
                Ok(result?.map(|stream| {
                    let transport = match origin.trusted {
                        true => Transport::TrustedTls,
                        false => Transport::tls(stream.get_ref().1.server_name()),
                    };
                    (ClientStream::Right(Box::new(stream)), transport)
                }))
            }
        }
    }
}

fn is_resumed(stream: &WebStream) -> bool {
    stream.get_ref().1.handshake_kind() == Some(HandshakeKind::Resumed)
}

/// Returns whether a connection ended because of invalid HTTP.
fn is_malformed(error: &std::io::Error) -> bool {
    let cause = error.get_ref();
    let cause = cause.and_then(|cause| cause.downcast_ref::<hyper::Error>());
    cause.is_some_and(hyper::Error::is_parse)
}
