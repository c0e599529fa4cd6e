//! TLS to apps whose port has the scheme `https` or `secure-grpc`.
//!
//! The connection is encrypted, but the app is not authenticated. Apps use self-signed certificates
//! for this, which do not contain the address of a frontend.

use std::io;
use std::pin::Pin;
use std::sync::{Arc, LazyLock};
use std::task::{Context, Poll, ready};

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::{ClientConfig, DigitallySignedStruct, Error, SignatureScheme};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use crate::{H2, HTTP_1_1, provider};

type Config = LazyLock<Result<Arc<ClientConfig>, Error>>;

static HTTP1: Config = LazyLock::new(|| config(HTTP_1_1));
static HTTP2: Config = LazyLock::new(|| config(H2));

fn config(protocol: &[u8]) -> Result<Arc<ClientConfig>, Error> {
    let mut config = ClientConfig::builder_with_provider(provider())
        .with_safe_default_protocol_versions()?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(AnyCertificate))
        .with_no_client_auth();
    config.alpn_protocols = vec![protocol.to_vec()];
    // One connection carries requests for several hosts.
    config.enable_sni = false;
    Ok(Arc::new(config))
}

/// A TLS connection to an app.
#[derive(Debug)]
pub struct AppStream<S = TcpStream>(TlsStream<S>);

impl<S: AsyncRead + AsyncWrite + Unpin> AppStream<S> {
    /// Performs the handshake, and offers either HTTP/2 or HTTP/1.1. It resumes an earlier session
    /// with the same `address`. The caller must apply a timeout.
    pub async fn connect(stream: S, address: &str, http2: bool) -> io::Result<Self> {
        let config = if http2 { &HTTP2 } else { &HTTP1 };
        let config = Result::clone(config).map_err(io::Error::other)?;
        // The name is neither sent nor verified. It is only the key of the session cache.
        let digest = crate::hex(&crate::sha256(address.as_bytes())[..16]);
        let name = ServerName::try_from(format!("{digest}.invalid")).map_err(io::Error::other)?;
        let handshake = TlsConnector::from(config).connect(name, stream);
        handshake.await.map(Self)
    }

    #[must_use]
    pub fn inner(&self) -> &S {
        self.0.get_ref().0
    }

    /// Whether data or the end of the stream has been taken from the socket, but not read yet.
    #[must_use]
    pub fn has_buffered_input(&self) -> bool {
        !self.0.get_ref().1.wants_read()
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncRead for AppStream<S> {
    /// Treats a close without `close_notify` as the end of the stream, because many servers omit
    /// it. HTTP detects a truncated message by its length.
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        into: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Poll::Ready(match ready!(Pin::new(&mut self.0).poll_read(cx, into)) {
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => Ok(()),
            result => result,
        })
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncWrite for AppStream<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.0).poll_write(cx, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_shutdown(cx)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.0).poll_write_vectored(cx, bytes)
    }

    fn is_write_vectored(&self) -> bool {
        self.0.is_write_vectored()
    }
}

/// Accepts every certificate and every handshake signature. A signature by an unverified key proves
/// nothing, and checking it would refuse certificates that webpki cannot parse, such as those of
/// X.509 version 1.
#[derive(Debug)]
struct AnyCertificate;

impl ServerCertVerifier for AnyCertificate {
    fn verify_server_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn verify_tls13_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        let algorithms = provider().signature_verification_algorithms;
        algorithms.supported_schemes()
    }
}
