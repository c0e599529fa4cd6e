//! A TLS client with configurable trust roots.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use bytes::Bytes;
use http::Request;
use http_body_util::{BodyExt as _, Empty};
use hyper::client::conn::{http1, http2};
use hyper_util::rt::{TokioExecutor, TokioIo};
use rustls::client::Resumption;
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::{ClientConfig, RootCertStore, SupportedProtocolVersion};
use tokio::net::TcpStream;
use tokio::task::JoinHandle;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use crate::tests::harness::TIMEOUT;

#[derive(Clone)]
pub(super) struct Client(ClientConfig);

type Stream = TlsStream<TcpStream>;
type Sender = http1::SendRequest<Empty<Bytes>>;

impl Client {
    pub(super) fn trusting(
        roots: &[&[u8]],
        versions: &[&'static SupportedProtocolVersion],
    ) -> Self {
        let mut store = RootCertStore::empty();
        for root in roots {
            store.add(CertificateDer::from(root.to_vec())).unwrap();
        }
        let provider = fleet_trust::provider();
        let builder = ClientConfig::builder_with_provider(provider);
        let mut config = builder
            .with_protocol_versions(versions)
            .unwrap()
            .with_root_certificates(store)
            .with_no_client_auth();
        config.resumption = Resumption::disabled();
        Self(config)
    }

    pub(super) fn with_alpn(&self, protocols: &[&str]) -> Self {
        let mut config = self.0.clone();
        config.alpn_protocols = protocols.iter().map(|p| p.as_bytes().to_vec()).collect();
        Self(config)
    }

    pub(super) fn without_sni(&self) -> Self {
        let mut config = self.0.clone();
        config.enable_sni = false;
        Self(config)
    }

    /// Enables session resumption. Clones share the session cache.
    pub(super) fn with_resumption(mut self) -> Self {
        self.0.resumption = Resumption::in_memory_sessions(32);
        self
    }

    pub(super) async fn handshake(&self, address: SocketAddr, host: &str) -> io::Result<Stream> {
        let connector = TlsConnector::from(Arc::new(self.0.clone()));
        let host = ServerName::try_from(host.to_owned()).unwrap();
        let handshake = async {
            connector
                .connect(host, TcpStream::connect(address).await?)
                .await
        };
        tokio::time::timeout(TIMEOUT, handshake)
            .await
            .expect("the handshake finishes")
    }
}

/// Sends one GET, closes the connection, and returns the status and body.
pub(super) async fn get(stream: Stream, host: &str, path: &str) -> (u16, String) {
    let (mut sender, connection_task) = open(stream).await;
    let response = request(&mut sender, host, path).await;
    connection_task.abort();
    response
}

pub(super) async fn open(stream: Stream) -> (Sender, JoinHandle<hyper::Result<()>>) {
    let (sender, connection) = http1::handshake(TokioIo::new(stream)).await.unwrap();
    (sender, tokio::spawn(connection))
}

pub(super) async fn request(sender: &mut Sender, host: &str, path: &str) -> (u16, String) {
    let request = Request::get(path)
        .header("host", host)
        .body(Empty::new())
        .unwrap();
    let response = async {
        sender.ready().await.unwrap();
        status_and_body(sender.send_request(request).await.unwrap()).await
    };
    tokio::time::timeout(TIMEOUT, response)
        .await
        .expect("a response")
}

pub(super) async fn get_h2(stream: Stream, host: &str, path: &str) -> (u16, String) {
    let builder = http2::Builder::new(TokioExecutor::new());
    let (mut sender, connection) = builder.handshake(TokioIo::new(stream)).await.unwrap();
    let connection_task = tokio::spawn(connection);
    let uri = format!("https://{host}{path}");
    let request = Request::get(uri).body(Empty::<Bytes>::new()).unwrap();
    let sent = tokio::time::timeout(TIMEOUT, sender.send_request(request)).await;
    let response = status_and_body(sent.expect("a response").unwrap()).await;
    connection_task.abort();
    response
}

async fn status_and_body(response: http::Response<hyper::body::Incoming>) -> (u16, String) {
    let status = response.status().as_u16();
    let body = response.into_body().collect().await.unwrap().to_bytes();
    (status, String::from_utf8(body.to_vec()).unwrap())
}
