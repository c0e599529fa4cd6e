//! Accepts clients and serves each until it leaves, idles too long, or the process drains.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio_util::task::TaskTracker;

use super::arrivals::{Arrivals, PerAddress};
use super::caller::{Activity, Caller};
use super::driven::Driven;
use super::engine;
use super::forwarded::Client;
use super::guarded::{Protocol, greeting};
use super::http1;
use super::http2;
use super::lifecycle::{Phase, reached};
use super::limits;
use super::observe::Handshake;
use super::patient::Patient;
use super::proxied;
use super::proxy::Proxy;
use super::stream::Stream;
use super::tls::door::Door;
use super::tls::handshakes::Handshakes;
use super::trusted::Trusted;
use crate::config::Network;

/// Serves the connections of all listeners.
#[derive(Debug)]
pub(super) struct Server {
    proxy: Arc<Proxy>,
    /// Whose connections begin with a PROXY header.
    balancers: Vec<Network>,
    trusted: Arc<Trusted>,
    arrivals: Arrivals,
    places: Arc<Semaphore>,
    pub(super) connections: TaskTracker,
}

/// What is spoken on a listener.
#[derive(Clone, Debug)]
pub(super) enum Entry {
    /// Plain HTTP; and the port that HTTPS is at, if it is served.
    Plain {
        https: Option<u16>,
    },
    Tls(Arc<Handshakes>),
}

/// Where a connection comes from, according to the socket and the PROXY header.
#[derive(Clone, Copy, Debug)]
struct Origin {
    address: SocketAddr,
    /// The port that the client connected to.
    port: u16,
    /// A balancer has terminated the client's TLS.
    tls: bool,
    /// The socket's peer or the address in the PROXY header is a trusted proxy.
    trusted: bool,
}

impl Origin {
    fn client(self, scheme: &'static str) -> Client {
        let Self { address, port, .. } = self;
        match self.tls {
            true => Client::behind(&[address.ip()], address, port, [scheme, "https"]),
            false => Client::new(address, port, scheme),
        }
    }
}

/// After a failed accept, which means that descriptors or memory have run out.
const AFTER_FAILURE: Duration = Duration::from_millis(50);

impl Server {
    pub(super) fn new(
        proxy: Arc<Proxy>,
        balancers: Vec<Network>,
        trusted: Trusted,
        per_address: PerAddress,
    ) -> Self {
        let trusted = Arc::new(trusted);
        let arrivals = Arrivals::new(
            Arc::clone(&proxy.addresses),
            Arc::clone(&trusted),
            per_address,
            proxy.started,
        );
        let places = Arc::new(Semaphore::new(limits::CLIENT_CONNECTIONS));
        Self {
            proxy,
            balancers,
            trusted,
            arrivals,
            places,
            connections: TaskTracker::new(),
        }
    }

    /// Accepts until the process begins to close. Nothing accepted is dropped; what is in the
    /// backlog then belongs to whoever else holds the socket. Clients find it at `port`, which is what
    /// frontends are told.
    pub(super) async fn accept(self: Arc<Self>, listener: TcpListener, port: u16, entry: Entry) {
        let mut phase = self.proxy.lifecycle.watch();
        let mut closing = std::pin::pin!(reached(&mut phase, Phase::Closing));
        loop {
            let place = Arc::clone(&self.places).acquire_owned();
            let accepted = async {
                let place = place.await.ok();
                listener.accept().await.map(|accepted| (place, accepted))
            };
            tokio::select! {
                biased;
                () = &mut closing => return,
                accepted = accepted => match accepted {
                    Ok((place, (stream, peer))) => {
                        self.proxy.observer.figures.accepted.one();
                        self.begin(stream, peer, port, entry.clone(), place);
                    }
                    Err(error) => {
                        self.proxy.observer.figures.not_accepted.one();
                        tracing::warn!(%error, "accepting a connection failed");
                        tokio::time::sleep(AFTER_FAILURE).await;
                    }
                },
            }
        }
    }

    fn begin(
        self: &Arc<Self>,
        stream: TcpStream,
        address: SocketAddr,
        port: u16,
        entry: Entry,
        place: Option<OwnedSemaphorePermit>,
    ) {
        let server = Arc::clone(self);
        let origin = Origin {
            address,
            port,
            tls: false,
            trusted: self.trusted.contain(address.ip()),
        };
        // Boxed, for the runtime moves a task about before it runs and when it has ended.
        self.connections.spawn(Box::pin(async move {
            if let Err(error) = server.serve(stream, origin, entry, place).await {
                if is_malformed(&error) {
                    server.proxy.observer.figures.malformed.one();
                }
                tracing::debug!(%address, %error, "a client connection ended badly");
            }
        }));
    }

    async fn serve(
        &self,
        mut stream: TcpStream,
        mut origin: Origin,
        entry: Entry,
        place: Option<OwnedSemaphorePermit>,
    ) -> std::io::Result<()> {
        let mut phase = self.proxy.lifecycle.watch();
        let entered = async {
            self.heed_balancer(&mut stream, &mut origin).await?;
            let (address, tls) = (origin.address.ip(), matches!(entry, Entry::Tls(_)));
            let seat = self.arrivals.enter(address, tls);
            let seat = seat.inspect_err(|_| self.proxy.observer.figures.refused.one())?;
            self.enter(stream, origin, entry)
                .await
                .map(|entered| (entered, seat))
        };
        let entered = tokio::select! {
            biased;
            entered = entered => entered,
            () = reached(&mut phase, Phase::Leaving) => return Ok(()),
        };
        let (Some((stream, door)), seat) = entered? else {
            return Ok(());
        };
        let tls = stream.tls();
        let mut stream = Patient::new(stream, self.proxy.times.take).holding((place, seat));
        // Proxies open connections before they have a request for them.
        let (first_byte, idle) = match origin.trusted {
            true => (self.proxy.times.proxy_idle, self.proxy.times.proxy_idle),
            false => (limits::HEAD_TIME, self.proxy.times.idle),
        };
        let greeted = tokio::select! {
            biased;
            greeted = tokio::time::timeout(first_byte, greeting(&mut stream)) => greeted,
            () = reached(&mut phase, Phase::Leaving) => return Ok(()),
        };
        let Some((protocol, first)) = greeted.unwrap_or(Ok(None))? else {
            return Ok(());
        };
        let activity = Activity::new(stream.written(), idle, self.proxy.started);
        let caller = Arc::new(Caller {
            proxy: Arc::clone(&self.proxy),
            trusted: Arc::clone(&self.trusted),
            client: origin.client(door.scheme()),
            from_proxy: origin.trusted,
            door,
            tls,
            activity,
        });
        if protocol == Protocol::Http2 {
            return Box::pin(http2::serve(stream, first, &caller, phase)).await;
        }
        // Requests are served here as long as they are usual. What is not is left to the engine, which
        // then keeps the connection.
        let served = std::pin::pin!(http1::serve(stream, first, &caller));
        let served = Driven::new(served, |_| caller.activity.close());
        let served = served.drive(Phase::Leaving, &caller.activity, phase.clone());
        match served.await.transpose()?.flatten() {
            Some((stream, first)) => Box::pin(engine::http1(stream, first, &caller, phase)).await,
            None => Ok(()),
        }
    }

    /// Learns from a balancer whose connection this is. Who has to say it and does not is not
    /// served, for whatever it asked would be asked in the balancer's name.
    async fn heed_balancer(
        &self,
        stream: &mut TcpStream,
        origin: &mut Origin,
    ) -> std::io::Result<()> {
        let peer = origin.address.ip();
        if !self.balancers.iter().any(|network| network.contains(peer)) {
            return Ok(());
        }
        let read = tokio::time::timeout(limits::HEAD_TIME, proxied::read(stream));
        let read = Box::pin(read).await;
        let read = match read {
            Ok(read) => read.map_err(std::io::Error::other),
            Err(elapsed) => Err(elapsed.into()),
        };
        let read = read.inspect_err(|_| self.proxy.observer.figures.refused.one())?;
        if let Some(said) = read {
            *origin = Origin {
                address: said.client,
                port: said.local.port(),
                tls: said.tls,
                trusted: origin.trusted || self.trusted.contain(said.client.ip()),
            };
        }
        Ok(())
    }

    /// Makes what is spoken out of what was accepted; `None` when the handshake was all of it.
    async fn enter(
        &self,
        tcp: TcpStream,
        origin: Origin,
        entry: Entry,
    ) -> std::io::Result<Option<(Stream, Door)>> {
        match entry {
            Entry::Plain { https } => Ok(Some((Stream::Plain(tcp), Door::Plain { https }))),
            Entry::Tls(handshakes) => {
                let client = origin.address.ip();
                let client = (!self.trusted.contain(client)).then_some(client);
                let greeted = Box::pin(handshakes.greet(client, tcp)).await;
                self.proxy.observer.figures.shaken(match &greeted {
                    Ok(Some(stream)) if stream.is_resumed() => Handshake::Resumed,
                    Ok(_) => Handshake::Full,
                    Err(_) => Handshake::Failed,
                });
                Ok(greeted?.map(|stream| {
                    let door = match origin.trusted {
                        true => Door::TrustedTls,
                        false => Door::tls(stream.server_name()),
                    };
                    (Stream::Tls(Box::new(stream)), door)
                }))
            }
        }
    }
}

/// Whether a connection ended because what came over it could not be read as HTTP.
fn is_malformed(error: &std::io::Error) -> bool {
    let cause = error.get_ref();
    let cause = cause.and_then(|cause| cause.downcast_ref::<hyper::Error>());
    cause.is_some_and(hyper::Error::is_parse)
}
