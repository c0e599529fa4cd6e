//! Accepts TLS connections. Handshakes run concurrently and have a timeout. A client that sends
//! plain text gets only an alert.
//!
//! Each address has a limit on its handshakes in progress, and another on its connections without a
//! client certificate, so that one client cannot lock out the others.

use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::io;
use std::net::{IpAddr, Ipv6Addr, SocketAddr};
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll};
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Semaphore, mpsc};
use tokio::time::timeout;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;
use tonic::transport::server::Connected;

use crate::{Credentials, Fingerprint, NodeName};

/// A handshake needs only two round trips.
pub const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);

/// The limits per client address. Nodes on one machine share an address.
#[derive(Clone, Copy)]
struct Limits {
    handshakes: usize,
    /// Connections without a certificate. One CLI command uses one or two.
    anonymous: usize,
}

const LIMITS: Limits = Limits {
    handshakes: 1_024,
    anonymous: 256,
};

/// The limit per connection for concurrent calls that need neither a certificate nor a token. A
/// joining node makes one.
const MAX_ANONYMOUS_CALLS: usize = 8;

/// The pause after `accept` fails, for example because no file descriptors are left.
const ACCEPT_RETRY: Duration = Duration::from_millis(50);

/// The client of a connection. It is in the extensions of every request.
#[derive(Clone, Debug)]
pub struct Caller {
    pub address: SocketAddr,
    /// `None` for a client without a certificate: a user of the CLI, or a machine that is not a
    /// node yet.
    pub peer: Option<Arc<Peer>>,
    /// Limits this connection's calls that the server reads before the caller is authenticated.
    pub anonymous_calls: Arc<Semaphore>,
}

/// A node that is authenticated by its certificate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Peer {
    pub name: NodeName,
    /// The certificate authority that signed the certificate.
    pub authority: Fingerprint,
}

/// The stream of accepted connections, for `serve_with_incoming`. Dropping it closes the listener.
pub struct Incoming(mpsc::Receiver<TlsIo>);

impl Incoming {
    /// `credentials` is called for each connection, so that a renewal takes effect at once.
    pub fn new<C>(listener: TcpListener, credentials: C) -> Self
    where
        C: Fn() -> Arc<Credentials> + Send + Sync + 'static,
    {
        Self::with_limits(LIMITS, listener, Arc::new(credentials))
    }

    fn with_limits(limits: Limits, listener: TcpListener, credentials: CredentialsSource) -> Self {
        let (sender, connections) = mpsc::channel(64);
        tokio::spawn(accept(limits, listener, credentials, sender));
        Self(connections)
    }
}

impl tokio_stream::Stream for Incoming {
    type Item = io::Result<TlsIo>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.0.poll_recv(context).map(|next| next.map(Ok))
    }
}

type CredentialsSource = Arc<dyn Fn() -> Arc<Credentials> + Send + Sync>;

async fn accept(
    limits: Limits,
    listener: TcpListener,
    credentials: CredentialsSource,
    sender: mpsc::Sender<TlsIo>,
) {
    let handshakes = AddressLimiter::new(limits.handshakes);
    let anonymous = AddressLimiter::new(limits.anonymous);
    loop {
        let accepted = tokio::select! {
            accepted = listener.accept() => accepted,
            () = sender.closed() => return,
        };
        let (tcp, address) = match accepted {
            Ok(accepted) => accepted,
            Err(error) => {
                tracing::warn!(%error, "a connection could not be accepted");
                tokio::time::sleep(ACCEPT_RETRY).await;
                continue;
            }
        };
        let Some(permit) = handshakes.take(address.ip()) else {
            tracing::debug!(%address, "too many handshakes from one address");
            continue;
        };
        let (credentials, sender) = (credentials(), sender.clone());
        let anonymous = anonymous.clone();
        tokio::spawn(async move {
            let connecting = handshake(tcp, address, &credentials, &anonymous);
            match timeout(HANDSHAKE_TIMEOUT, connecting).await {
                Ok(Ok(connection)) => drop(sender.send(connection).await),
                Ok(Err(error)) => tracing::debug!(%address, %error, "the TLS handshake failed"),
                Err(_) => tracing::debug!(%address, "the TLS handshake timed out"),
            }
            drop(permit);
        });
    }
}

async fn handshake(
    tcp: TcpStream,
    address: SocketAddr,
    credentials: &Credentials,
    anonymous: &Arc<AddressLimiter>,
) -> io::Result<TlsIo> {
    tcp.set_nodelay(true)?;
    let stream = TlsAcceptor::from(credentials.server_config())
        .accept(tcp)
        .await?;
    let (_, session) = stream.get_ref();
    let presented = session.peer_certificates().and_then(<[_]>::first);
    let peer = match presented {
        None => None,
        Some(certificate) => {
            let invalid = || {
                io::Error::new(
                    io::ErrorKind::InvalidData,
                    "the certificate does not name a node of this cluster",
                )
            };
            let name = NodeName::in_certificate(certificate).ok_or_else(invalid)?;
            if name.cluster != credentials.name().cluster {
                return Err(invalid());
            }
            let authority = credentials.signed_by(certificate).ok_or_else(invalid)?;
            Some(Arc::new(Peer { name, authority }))
        }
    };
    let too_many = || io::Error::other("too many connections from one address");
    let permit = match &peer {
        Some(_) => None,
        None => Some(anonymous.take(address.ip()).ok_or_else(too_many)?),
    };
    let caller = Caller {
        address,
        peer,
        anonymous_calls: Arc::new(Semaphore::new(MAX_ANONYMOUS_CALLS)),
    };
    Ok(TlsIo {
        stream,
        caller,
        _permit: permit,
    })
}

/// Counts the permits of each address.
#[derive(Debug)]
pub struct AddressLimiter {
    limit: usize,
    counts: Mutex<HashMap<IpAddr, usize>>,
}

/// Releases its permit when dropped.
pub struct Permit {
    limiter: Arc<AddressLimiter>,
    key: IpAddr,
}

impl AddressLimiter {
    #[must_use]
    pub fn for_handshakes() -> Arc<Self> {
        Self::new(LIMITS.handshakes)
    }

    #[must_use]
    pub fn new(limit: usize) -> Arc<Self> {
        Arc::new(Self {
            limit,
            counts: Mutex::default(),
        })
    }

    /// Returns `None` if the address has reached the limit.
    pub fn take(self: &Arc<Self>, address: IpAddr) -> Option<Permit> {
        let key = address_key(address);
        let mut counts = self.counts();
        let count = counts.entry(key).or_default();
        if *count >= self.limit {
            return None;
        }
        *count += 1;
        Some(Permit {
            limiter: self.clone(),
            key,
        })
    }

    fn counts(&self) -> MutexGuard<'_, HashMap<IpAddr, usize>> {
        self.counts.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        if let Entry::Occupied(mut count) = self.limiter.counts().entry(self.key) {
            *count.get_mut() -= 1;
            // Remove unused addresses, so that the map stays bounded.
            if *count.get() == 0 {
                count.remove();
            }
        }
    }
}

/// Returns the key of an address. IPv6 uses the /64 prefix, because one subscriber can use all of
/// it.
fn address_key(address: IpAddr) -> IpAddr {
    match address.to_canonical() {
        IpAddr::V6(address) => Ipv6Addr::from_bits(address.to_bits() >> 64 << 64).into(),
        address => address,
    }
}

/// An accepted connection and its client.
pub struct TlsIo {
    stream: TlsStream<TcpStream>,
    caller: Caller,
    /// Only for a client without a certificate. Nodes are not limited.
    _permit: Option<Permit>,
}

impl Connected for TlsIo {
    type ConnectInfo = Caller;

    fn connect_info(&self) -> Caller {
        self.caller.clone()
    }
}

impl AsyncRead for TlsIo {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_read(context, buffer)
    }
}

impl AsyncWrite for TlsIo {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(context, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        parts: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write_vectored(context, parts)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}

#[cfg(test)]
mod tests {
    use std::time::SystemTime;

    use rustls::ClientConfig;
    use rustls::pki_types::ServerName;
    use tokio::io::AsyncReadExt as _;
    use tokio::net::TcpSocket;
    use tokio_rustls::TlsConnector;
    use tokio_rustls::client;
    use tokio_stream::StreamExt as _;

    use super::*;
    use crate::name::CONTROL_HOST;
    use crate::{Authority, NodeKey, pinned_client_config};

    /// Starts a listener that presents the certificate of a control node.
    async fn listen(limits: Limits) -> (SocketAddr, Incoming, Arc<Credentials>) {
        let (authority, key) = (
            Authority::generate("c1", SystemTime::now()).unwrap(),
            NodeKey::generate().unwrap(),
        );
        let signed = authority.sign(1, ["control"], &key.public(), SystemTime::now());
        let signed = signed.unwrap();
        let trusted = vec![authority.certificate().clone()];
        let credentials = Credentials::new(&signed.certificate, &key, trusted, signed.begins);
        let credentials = Arc::new(credentials.unwrap());
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let presented = credentials.clone();
        let incoming = Incoming::with_limits(limits, listener, Arc::new(move || presented.clone()));
        (address, incoming, credentials)
    }

    async fn dial(from: [u8; 4], to: SocketAddr) -> TcpStream {
        let socket = TcpSocket::new_v4().unwrap();
        socket.bind((from, 0).into()).unwrap();
        socket.connect(to).await.unwrap()
    }

    async fn handshake(tcp: TcpStream, config: Arc<ClientConfig>) -> client::TlsStream<TcpStream> {
        let host = ServerName::try_from(CONTROL_HOST).unwrap();
        let connecting = TlsConnector::from(config).connect(host, tcp).await;
        connecting.unwrap()
    }

    /// Waits for `event`, for less than the handshake timeout. That timeout would release a permit
    /// and hide a failure.
    async fn before_timeout<T>(event: impl Future<Output = T>) -> T {
        timeout(HANDSHAKE_TIMEOUT / 2, event)
            .await
            .expect("timed out")
    }

    const CLIENT_IP: [u8; 4] = [127, 0, 0, 1];
    const OTHER_CLIENT_IP: [u8; 4] = [127, 0, 0, 2];

    #[tokio::test]
    async fn stalled_handshakes_do_not_block_other_addresses() {
        let limits = Limits {
            handshakes: 2,
            anonymous: 2,
        };
        let (address, mut incoming, credentials) = listen(limits).await;
        let _silent = [
            dial(CLIENT_IP, address).await,
            dial(CLIENT_IP, address).await,
        ];
        let mut third = dial(CLIENT_IP, address).await;
        let end = before_timeout(third.read(&mut [0])).await;
        assert!(!matches!(end, Ok(1..)), "{end:?}");

        let _other = before_timeout(handshake(
            dial(OTHER_CLIENT_IP, address).await,
            credentials.client_config(),
        ))
        .await;
        let accepted = before_timeout(incoming.next()).await.unwrap().unwrap();
        assert_eq!(accepted.caller.address.ip(), IpAddr::from(OTHER_CLIENT_IP));
    }

    #[tokio::test]
    async fn connections_without_a_certificate_are_limited_per_address() {
        let limits = Limits {
            handshakes: 9,
            anonymous: 1,
        };
        let (address, mut incoming, credentials) = listen(limits).await;
        let anonymous =
            pinned_client_config(&[crate::Fingerprint::of(&credentials.authorities()[0])]).unwrap();
        let _first = handshake(dial(CLIENT_IP, address).await, anonymous.clone()).await;
        let first = before_timeout(incoming.next()).await.unwrap().unwrap();
        let mut second = handshake(dial(CLIENT_IP, address).await, anonymous.clone()).await;
        let end = before_timeout(second.read(&mut [0])).await;
        assert!(!matches!(end, Ok(1..)), "{end:?}");

        let _node = handshake(dial(CLIENT_IP, address).await, credentials.client_config()).await;
        let node = before_timeout(incoming.next()).await.unwrap().unwrap();
        assert!(node.caller.peer.is_some(), "nodes are not counted");
        drop(first);
        let _third = handshake(dial(CLIENT_IP, address).await, anonymous).await;
        let third = before_timeout(incoming.next()).await.unwrap().unwrap();
        assert!(third.caller.peer.is_none());
    }

    #[test]
    fn ipv6_is_limited_per_64_bit_prefix_and_unused_addresses_are_removed() {
        let limiter = AddressLimiter::new(1);
        let take = |address: &str| limiter.take(address.parse().unwrap());
        let permits = [take("2001:db8::1").unwrap(), take("192.0.2.1").unwrap()];
        assert!(take("2001:db8::ffff:2").is_none());
        assert!(take("::ffff:192.0.2.1").is_none());
        assert!(take("2001:db8:0:1::1").is_some());
        drop(permits);
        assert!(limiter.counts().is_empty());
    }
}
