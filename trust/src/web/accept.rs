//! Handshakes with clients of the ingress.

use std::fmt;
use std::io;
use std::sync::Arc;

use rustls::ServerConfig;
use rustls::crypto::CryptoProvider;
use rustls::server::{
    Acceptor, ClientHello, NoServerSessionStorage, ProducesTickets, ResolvesServerCert,
};
use rustls::sign::CertifiedKey;
use tokio::net::TcpStream;
use tokio_rustls::server::TlsStream;
use tokio_rustls::{Accept, LazyConfigAcceptor, StartHandshake};

use super::acme::ACME_TLS_1;
use super::identity::Identity;
use super::tickets::TicketKeys;
use crate::{H2, HTTP_1_1, provider, provider_without_p384};

/// A connection after its handshake.
pub type WebStream = TlsStream<TcpStream>;

/// Selects the certificate for each handshake. It is called on the serving threads and must not
/// block.
pub trait CertResolver: Send + Sync + 'static {
    /// Returns the certificate for the SNI name `host`. `None` ends the handshake with an alert.
    fn identity(&self, host: Option<&str>) -> Option<Identity>;

    /// Returns the certificate for a TLS-ALPN-01 challenge of `host`. `None` ends the handshake
    /// with an alert.
    fn acme_challenge(&self, host: &str) -> Option<Identity> {
        let _ = host;
        None
    }

    /// Returns the current session ticket keys.
    fn tickets(&self) -> Arc<TicketKeys>;
}

/// Accepts TLS 1.2 and 1.3 with HTTP/2 and HTTP/1.1. 0-RTT is disabled, because early data can be
/// replayed.
#[derive(Clone, Debug)]
pub struct WebAcceptor {
    usual: Arc<ServerConfig>,
    /// For clients that support no other key exchange.
    with_p384: Arc<ServerConfig>,
}

impl WebAcceptor {
    pub fn new(resolver: Arc<dyn CertResolver>) -> Result<Self, rustls::Error> {
        let resolver = Arc::new(RustlsResolver(resolver));
        Ok(Self {
            usual: config(provider_without_p384(), resolver.clone())?,
            with_p384: config(provider(), resolver)?,
        })
    }

    /// Performs the handshake. The caller must apply a timeout.
    pub async fn accept(&self, tcp: TcpStream) -> io::Result<WebStream> {
        let start = LazyConfigAcceptor::new(Acceptor::default(), tcp);
        let handshake = self.proceed(start.await?);
        handshake.await
    }

    fn proceed(&self, start: StartHandshake<TcpStream>) -> Accept<TcpStream> {
        let usual = &self.usual.crypto_provider().kx_groups;
        let is_usual = |offered: &[_]| usual.iter().any(|it| offered.contains(&it.name()));
        let config = match start.client_hello().named_groups().is_none_or(is_usual) {
            true => &self.usual,
            false => &self.with_p384,
        };
        start.into_stream(config.clone())
    }
}

fn config(
    provider: Arc<CryptoProvider>,
    resolver: Arc<RustlsResolver>,
) -> Result<Arc<ServerConfig>, rustls::Error> {
    let versions = [&rustls::version::TLS13, &rustls::version::TLS12];
    let mut config = ServerConfig::builder_with_provider(provider)
        .with_protocol_versions(&versions)?
        .with_no_client_auth()
        .with_cert_resolver(resolver.clone());
    config.alpn_protocols = vec![H2.to_vec(), HTTP_1_1.to_vec(), ACME_TLS_1.to_vec()];
    // Sessions are stored only in tickets, so that any ingress can resume them.
    config.session_storage = Arc::new(NoServerSessionStorage {});
    config.ticketer = resolver;
    config.max_early_data_size = 0;
    Ok(Arc::new(config))
}

/// Provides the current certificates and ticket keys to rustls.
struct RustlsResolver(Arc<dyn CertResolver>);

impl ResolvesServerCert for RustlsResolver {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        // An ACME server offers only this protocol (RFC 8737, section 3).
        let is_challenge = hello.alpn().is_some_and(|mut protocols| {
            protocols.next() == Some(ACME_TLS_1) && protocols.next().is_none()
        });
        let identity = match is_challenge {
            true => self.0.acme_challenge(hello.server_name()?),
            false => self.0.identity(hello.server_name()),
        };
        identity.map(|identity| identity.0)
    }
}

impl ProducesTickets for RustlsResolver {
    fn enabled(&self) -> bool {
        true
    }

    fn lifetime(&self) -> u32 {
        self.0.tickets().lifetime_seconds()
    }

    fn encrypt(&self, plain: &[u8]) -> Option<Vec<u8>> {
        self.0.tickets().seal(plain)
    }

    fn decrypt(&self, ticket: &[u8]) -> Option<Vec<u8>> {
        self.0.tickets().open(ticket)
    }
}

impl fmt::Debug for RustlsResolver {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("RustlsResolver")
    }
}
