//! An HTTP/2 client that sends concurrent requests on one connection.

use std::net::SocketAddr;
use std::sync::Arc;

use anyhow::{Context as _, Result};
use bytes::Bytes;
use http_body_util::Empty;
use hyper::Request;
use hyper::client::conn::http2::{self, SendRequest};
use hyper_util::rt::{TokioExecutor, TokioIo};
use rustls::ClientConfig;
use rustls::pki_types::ServerName;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_rustls::TlsConnector;

use super::{closed_early, dial, read};

/// Connects on first use, and again after the connection has ended.
#[derive(Debug, Default)]
pub(super) struct Http2Client {
    open_connection: tokio::sync::Mutex<Option<Connection>>,
}

type Connection = SendRequest<Empty<Bytes>>;

/// The address, and the TLS configuration if TLS is used.
type Target<'a> = (SocketAddr, Option<&'a Arc<ClientConfig>>);

impl Http2Client {
    /// Sends a GET request, and returns the status and the body. If a reused connection was closed
    /// or closing, sets `resent` and retries once on a new one.
    pub(super) async fn send(
        &self,
        to: Target<'_>,
        host: &str,
        path: &str,
        resent: &mut bool,
    ) -> Result<(u16, String)> {
        let (connection, reused) = self.connection(to, host).await.context("connecting")?;
        match send_on(connection, to, host, path).await {
            Err(cause) if reused && closed_early(&cause) => *resent = true,
            Err(cause) if reused && after_goaway(&cause) => {
                *resent = true;
                *self.open_connection.lock().await = None;
            }
            other => return other,
        }
        let (connection, _) = self.connection(to, host).await.context("connecting")?;
        send_on(connection, to, host, path).await
    }

    /// Returns the connection, and whether it was reused.
    async fn connection(&self, to: Target<'_>, host: &str) -> Result<(Connection, bool)> {
        let mut open_connection = self.open_connection.lock().await;
        if let Some(connection) = open_connection
            .as_ref()
            .filter(|connection| !connection.is_closed())
        {
            return Ok((connection.clone(), true));
        }
        let stream = dial(to.0).await?;
        let connection = match to.1 {
            None => handshake(stream).await?,
            Some(config) => {
                let host = ServerName::try_from(host.to_owned())?;
                let connector = TlsConnector::from(Arc::clone(config));
                handshake(connector.connect(host, stream).await?).await?
            }
        };
        *open_connection = Some(connection.clone());
        Ok((connection, false))
    }
}

/// Returns whether the request came after a graceful GOAWAY, and so was not processed (RFC 9113,
/// section 6.8).
fn after_goaway(cause: &anyhow::Error) -> bool {
    let mut errors = cause
        .chain()
        .filter_map(|error| error.downcast_ref::<h2::Error>());
    errors.any(|error| {
        error.is_go_away() && error.is_remote() && error.reason() == Some(h2::Reason::NO_ERROR)
    })
}

async fn handshake(
    stream: impl AsyncRead + AsyncWrite + Send + Unpin + 'static,
) -> Result<Connection> {
    let (sender, connection) = http2::handshake(TokioExecutor::new(), TokioIo::new(stream)).await?;
    // Errors of the connection are reported to the pending requests.
    tokio::spawn(async move { drop(connection.await) });
    Ok(sender)
}

async fn send_on(
    mut connection: Connection,
    to: Target<'_>,
    host: &str,
    path: &str,
) -> Result<(u16, String)> {
    let (scheme, port) = (if to.1.is_some() { "https" } else { "http" }, to.0.port());
    let request = Request::get(format!("{scheme}://{host}:{port}{path}")).body(Empty::new())?;
    let response = connection.send_request(request).await.context("sending")?;
    read(response).await
}
