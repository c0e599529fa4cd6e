//! An HTTPS client with explicit trust roots.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result};
use bytes::Bytes;
use fleet_trust::certificates_from_pem;
use http_body_util::{BodyExt as _, Empty};
use hyper::Request;
use hyper_util::rt::TokioIo;
use rustls::client::Resumption;
use rustls::pki_types::ServerName;
use rustls::{ClientConfig, HandshakeKind, RootCertStore};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

/// The timeout of one handshake or response, long enough for a busy machine.
const TIMEOUT: Duration = Duration::from_secs(30);

#[derive(Clone)]
pub(crate) struct Client(ClientConfig);

impl Client {
    pub(crate) fn trusting_pem(roots: &[&str]) -> Result<Self> {
        let mut store = RootCertStore::empty();
        for root in roots {
            for der in certificates_from_pem(root)? {
                store.add(der)?;
            }
        }
        let provider = fleet_trust::provider();
        let mut config = ClientConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()?
            .with_root_certificates(store)
            .with_no_client_auth();
        config.resumption = Resumption::disabled();
        Ok(Self(config))
    }

    /// Enables session resumption. Clones share the session cache.
    pub(crate) fn with_resumption(mut self) -> Self {
        self.0.resumption = Resumption::in_memory_sessions(32);
        self
    }

    async fn handshake(&self, address: SocketAddr, host: &str) -> Result<TlsStream<TcpStream>> {
        let connector = TlsConnector::from(Arc::new(self.0.clone()));
        let host = ServerName::try_from(host.to_owned())?;
        let connecting = async {
            connector
                .connect(host, TcpStream::connect(address).await?)
                .await
        };
        tokio::time::timeout(TIMEOUT, connecting)
            .await
            .context("the handshake timed out")?
            .context("the handshake failed")
    }

    /// Sends a GET on a new connection, and returns the status and the body.
    pub(crate) async fn get(
        &self,
        address: SocketAddr,
        host: &str,
        path: &str,
    ) -> Result<(u16, String)> {
        let stream = self.handshake(address, host).await?;
        let (mut sender, connection) =
            hyper::client::conn::http1::handshake(TokioIo::new(stream)).await?;
        let connection_task = tokio::spawn(connection);
        let request = Request::get(path)
            .header("host", host)
            .body(Empty::<Bytes>::new())?;
        let response = tokio::time::timeout(TIMEOUT, async {
            let response = sender.send_request(request).await?;
            let status = response.status().as_u16();
            let body = response.into_body().collect().await?.to_bytes();
            anyhow::Ok((status, String::from_utf8_lossy(&body).into_owned()))
        })
        .await
        .context("no response")?;
        connection_task.abort();
        response
    }

    /// Returns whether the next handshake resumes an earlier session.
    pub(crate) async fn resumes(&self, address: SocketAddr, host: &str) -> Result<bool> {
        let stream = self.handshake(address, host).await?;
        Ok(stream.get_ref().1.handshake_kind() == Some(HandshakeKind::Resumed))
    }
}

/// Returns the response head of a GET over plain HTTP.
pub(crate) async fn plain_head(address: SocketAddr, host: &str, path: &str) -> Result<String> {
    let mut stream = TcpStream::connect(address).await?;
    let request = format!("GET {path} HTTP/1.1\r\nHost: {host}\r\nConnection: close\r\n\r\n");
    stream.write_all(request.as_bytes()).await?;
    let mut response = Vec::new();
    tokio::time::timeout(TIMEOUT, stream.read_to_end(&mut response))
        .await
        .context("no response")??;
    let text = String::from_utf8_lossy(&response);
    Ok(text.split("\r\n\r\n").next().unwrap_or_default().to_owned())
}
