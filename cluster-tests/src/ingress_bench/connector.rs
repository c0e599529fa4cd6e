//! Opens connections to a benchmarked proxy (fleet's ingress, nginx or haproxy): plain, or TLS 1.3
//! with or without session resumption.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use anyhow::Result;
use fleet_trust::{NodeKey, certificates_to_pem, key_to_pem};
use rustls::client::Resumption;
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::{ClientConfig, HandshakeKind, RootCertStore};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;

use crate::wait;

/// The certificate of all proxies: ECDSA P-256, which is what ACME clients request.
#[derive(Debug)]
pub(crate) struct Certificate {
    pub(crate) certificate: CertificateDer<'static>,
    /// PKCS #8.
    pub(crate) key: Vec<u8>,
    /// The certificate and the key, in the form that haproxy and nginx read.
    pub(crate) pem: String,
}

impl Certificate {
    pub(crate) fn new() -> Result<Self> {
        let key = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?;
        let names = vec!["*.bench.test".to_owned()];
        let certificate = rcgen::CertificateParams::new(names)?.self_signed(&key)?;
        let certificate = certificate.der().clone();
        let key = NodeKey::from_pkcs8(&key.serialize_der())?;
        Ok(Self {
            pem: certificates_to_pem([&certificate]) + &key_to_pem(&key),
            certificate,
            key: key.to_pkcs8(),
        })
    }

    /// Returns a TLS 1.3 client that trusts this certificate.
    fn client(&self, resumption: Resumption, protocols: &[&str]) -> Result<TlsConnector> {
        let mut roots = RootCertStore::empty();
        roots.add(self.certificate.clone())?;
        let provider = fleet_trust::provider();
        let mut config = ClientConfig::builder_with_provider(provider)
            .with_protocol_versions(&[&rustls::version::TLS13])?
            .with_root_certificates(roots)
            .with_no_client_auth();
        config.resumption = resumption;
        config.alpn_protocols = protocols.iter().map(|it| it.as_bytes().to_vec()).collect();
        Ok(TlsConnector::from(Arc::new(config)))
    }
}

/// How the client connects.
#[derive(Clone)]
pub(crate) enum Connector {
    Plain(SocketAddr),
    /// TLS 1.3, with the number of full handshakes so far.
    Tls(SocketAddr, TlsConnector, Arc<AtomicUsize>),
}

pub(crate) trait Stream: AsyncRead + AsyncWrite + Unpin + Send {}

impl<S: AsyncRead + AsyncWrite + Unpin + Send> Stream for S {}

impl Connector {
    /// Uses a full handshake for every connection.
    pub(crate) fn full(to: SocketAddr, certificate: &Certificate) -> Result<Self> {
        let client = certificate.client(Resumption::disabled(), &[])?;
        Ok(Self::Tls(to, client, Arc::default()))
    }

    pub(crate) fn http2(to: SocketAddr, certificate: &Certificate) -> Result<Self> {
        let client = certificate.client(Resumption::disabled(), &["h2"])?;
        Ok(Self::Tls(to, client, Arc::default()))
    }

    /// Resumes a session whenever there is one.
    pub(crate) fn resumed(to: SocketAddr, certificate: &Certificate) -> Result<Self> {
        let client = certificate.client(Resumption::in_memory_sessions(256), &[])?;
        Ok(Self::Tls(to, client, Arc::default()))
    }

    /// Returns the number of handshakes that did not resume a session.
    pub(crate) fn full_handshakes(&self) -> usize {
        match self {
            Self::Plain(_) => 0,
            Self::Tls(_, _, full) => full.load(Ordering::Relaxed),
        }
    }

    /// Opens a connection for requests to `host`. Without `linger`, it is closed with a reset,
    /// because sockets in TIME_WAIT would use up the ports.
    pub(crate) async fn open(&self, host: &str, linger: bool) -> Result<Box<dyn Stream>> {
        let (Self::Plain(to) | Self::Tls(to, ..)) = self;
        let tcp = tokio::time::timeout(wait::DEFAULT_DEADLINE, TcpStream::connect(to)).await??;
        tcp.set_nodelay(true)?;
        if !linger {
            tcp.set_zero_linger()?;
        }
        let Self::Tls(_, client, full) = self else {
            return Ok(Box::new(tcp));
        };
        let name = ServerName::try_from(host.to_owned())?;
        let stream =
            tokio::time::timeout(wait::DEFAULT_DEADLINE, client.connect(name, tcp)).await??;
        if stream.get_ref().1.handshake_kind() != Some(HandshakeKind::Resumed) {
            full.fetch_add(1, Ordering::Relaxed);
        }
        Ok(Box::new(stream))
    }
}
