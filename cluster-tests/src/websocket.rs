//! A minimal WebSocket client (RFC 6455) for short text messages.

use std::net::SocketAddr;

use anyhow::{Context as _, Result, bail, ensure};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

use crate::wait;

#[derive(Debug)]
pub struct WebSocket {
    stream: TcpStream,
}

/// A message from the server, or the end of the connection.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Message {
    Text(String),
    /// A close frame, with its status code if it has one.
    Closed(Option<u16>),
    /// The connection ended without a close frame.
    Eof,
}

const TEXT: u8 = 0x81;
const CLOSE: u8 = 0x88;

impl WebSocket {
    /// Connects and performs the upgrade.
    pub async fn open(ingress: SocketAddr, host: &str, path: &str) -> Result<Self> {
        let mut stream = TcpStream::connect(ingress).await.context("connecting")?;
        stream.set_nodelay(true)?;
        let request = format!(
            "GET {path} HTTP/1.1\r\nHost: {host}\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\
             Sec-WebSocket-Version: 13\r\nSec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\n\r\n"
        );
        stream
            .write_all(request.as_bytes())
            .await
            .context("sending the request")?;
        let mut head = Vec::new();
        while !head.ends_with(b"\r\n\r\n") {
            let byte = tokio::time::timeout(wait::DEFAULT_DEADLINE, stream.read_u8()).await;
            head.push(
                byte.context("no response")?
                    .context("reading the response")?,
            );
        }
        let head = String::from_utf8_lossy(&head).to_lowercase();
        ensure!(head.starts_with("http/1.1 101"), "no upgrade: {head}");
        // The accept value for the key above, from the example in the RFC.
        ensure!(
            head.contains("sec-websocket-accept: s3pplmbitxaq9kygzzhzrbk+xoo="),
            "wrong Sec-WebSocket-Accept: {head}"
        );
        Ok(Self { stream })
    }

    /// Sends a text of at most 125 bytes.
    pub async fn send_text(&mut self, text: &str) -> Result<()> {
        self.send(TEXT, text.as_bytes()).await
    }

    /// Receives the next message. Replies to a close frame with a close frame.
    pub async fn receive(&mut self) -> Result<Message> {
        let mut head = [0; 2];
        match self.stream.read_exact(&mut head).await {
            Ok(_) => {}
            Err(error) if error.kind() == std::io::ErrorKind::UnexpectedEof => {
                return Ok(Message::Eof);
            }
            Err(error) => return Err(error).context("reading a frame"),
        }
        ensure!(head[1] < 126, "unexpected masked or long frame: {head:?}");
        let mut payload = vec![0; usize::from(head[1])];
        self.stream.read_exact(&mut payload).await?;
        match head[0] {
            TEXT => Ok(Message::Text(String::from_utf8(payload)?)),
            CLOSE => {
                // The server may have closed the connection already.
                drop(self.send(CLOSE, &payload).await);
                let code = payload.first_chunk().copied().map(u16::from_be_bytes);
                Ok(Message::Closed(code))
            }
            other => bail!("unexpected frame type {other:#x}"),
        }
    }

    async fn send(&mut self, kind: u8, payload: &[u8]) -> Result<()> {
        let length = u8::try_from(payload.len())
            .ok()
            .filter(|length| *length < 126);
        let length = length.context("the frame is too long")?;
        // A mask of zeros leaves the payload unchanged. Masks protect caching proxies, and there
        // are none here.
        let mut frame = vec![kind, 0x80 | length, 0, 0, 0, 0];
        frame.extend(payload);
        Ok(self.stream.write_all(&frame).await?)
    }
}
