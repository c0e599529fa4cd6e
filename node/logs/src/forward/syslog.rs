//! RFC 5424 messages with octet counting, over TCP (RFC 6587) or TLS (RFC 5425).

use std::{io, sync::Arc, time::Duration};

use jiff::Timestamp;
use reqwest::Url;
use rustls::{ClientConfig, pki_types::ServerName};
use tokio::{
    io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _},
    net::TcpStream,
    time::{Instant, timeout},
};
use tokio_rustls::TlsConnector;

use super::{Origin, Record};
use crate::Stream;

/// A connection that was idle for longer is replaced: a firewall may have dropped it, and lines
/// written to it would be lost.
const MAX_IDLE: Duration = Duration::from_secs(60);

trait Connection: AsyncRead + AsyncWrite + Send + Sync + Unpin {}
impl<T: AsyncRead + AsyncWrite + Send + Sync + Unpin> Connection for T {}

pub(super) struct Syslog {
    host: ServerName<'static>,
    port: u16,
    tls: Option<TlsConnector>,
    /// The connection that is kept for the next batch, and the time of its last use.
    idle: Option<(Box<dyn Connection>, Instant)>,
}

impl Syslog {
    pub(super) fn new(url: &Url, tls: ClientConfig) -> Option<Self> {
        let (tls, default_port) = match (url.scheme(), url.path()) {
            ("tcp", "" | "/") => (None, 514),
            ("tls" | "tcp+tls", "" | "/") => (Some(Arc::new(tls).into()), 6514),
            _ => return None,
        };
        let host = url.host_str()?.trim_matches(['[', ']']).to_owned();
        Some(Self {
            host: host.try_into().ok()?,
            port: url.port().unwrap_or(default_port),
            tls,
            idle: None,
        })
    }

    /// An error or cancellation closes the connection, so no message follows a partly written one.
    pub(super) async fn send(&mut self, origin: &Origin, batch: &[Record]) -> io::Result<()> {
        let mut connection = self.connection().await?;
        let frames: String = batch.iter().map(|record| frame(origin, record)).collect();
        connection.write_all(frames.as_bytes()).await?;
        connection.flush().await?;
        self.idle = Some((connection, Instant::now()));
        Ok(())
    }

    async fn connection(&mut self) -> io::Result<Box<dyn Connection>> {
        // Check that the connection is open before reusing it, because the first write to a closed
        // one succeeds. Servers send no data, so it is open as long as a read blocks.
        if let Some((mut connection, since)) = self.idle.take()
            && since.elapsed() < MAX_IDLE
            && timeout(Duration::ZERO, connection.read_u8()).await.is_err()
        {
            return Ok(connection);
        }
        let tcp = TcpStream::connect((&*self.host.to_str(), self.port)).await?;
        Ok(match &self.tls {
            Some(tls) => Box::new(tls.connect(self.host.clone(), tcp).await?),
            None => Box::new(tcp),
        })
    }
}

fn frame(origin: &Origin, record: &Record) -> String {
    // Facility "user", with the severities informational, error and warning.
    let priority = match record.stream {
        Stream::Out => 14,
        Stream::Err => 11,
        Stream::System => 12,
    };
    let time = Timestamp::from_microsecond(record.time_us.cast_signed());
    let message = format!(
        "<{priority}>1 {:.6} {} {} {} {} - {}",
        time.unwrap_or_default(),
        field(&origin.node, 255),
        field(&format!("{}.{}", origin.environment, origin.app), 48),
        field(&record.frontend, 128),
        field(&record.release, 32),
        record.text
    );
    format!("{} {message}", message.len())
}

/// Returns a header field: at most `limit` printable ASCII characters of `text`, or `-` if it has
/// none.
fn field(text: &str, limit: usize) -> String {
    let printable = text.chars().filter(char::is_ascii_graphic);
    let field: String = printable.take(limit).collect();
    if field.is_empty() { "-".into() } else { field }
}
