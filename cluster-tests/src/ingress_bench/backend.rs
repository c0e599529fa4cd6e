//! A minimal backend that responds to every request with 1 KiB.

use std::net::SocketAddr;

use anyhow::Result;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinHandle;

pub(super) struct Backend {
    pub(super) address: SocketAddr,
    accept_task: JoinHandle<()>,
}

pub(super) const BODY_BYTES: usize = 1 << 10;
pub(super) const JSON_BYTES: usize = 32 << 10;

/// The response for `/json`: records with repeated keys and varied values, as an API sends them.
static JSON: std::sync::LazyLock<String> = std::sync::LazyLock::new(|| {
    let record = |id: u32| {
        format!(
            r#"{{"id":{id},"token":"{:08x}","name":"Product {}","price":{},"available":{}}},"#,
            id.wrapping_mul(2_654_435_761),
            id * 7 % 113,
            id * 7_919 % 10_000,
            id.is_multiple_of(3)
        )
    };
    let body: String = (0..1000).map(record).collect();
    format!(
        "HTTP/1.1 200 OK\r\nContent-Type: application/json\r\nContent-Length: {JSON_BYTES}\r\n\r\n{}",
        &body[..JSON_BYTES]
    )
});

impl Backend {
    pub(super) async fn start() -> Result<Self> {
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        let address = listener.local_addr()?;
        let accept_task = tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                tokio::spawn(async move { drop(serve(stream).await) });
            }
        });
        Ok(Self {
            address,
            accept_task,
        })
    }
}

impl Drop for Backend {
    fn drop(&mut self) {
        self.accept_task.abort();
    }
}

async fn serve(mut stream: TcpStream) -> std::io::Result<()> {
    stream.set_nodelay(true)?;
    let head = format!(
        "HTTP/1.1 200 OK\r\nContent-Type: text/plain\r\nContent-Length: {BODY_BYTES}\r\n\r\n"
    );
    let mut response = head.into_bytes();
    response.resize(response.len() + BODY_BYTES, b'x');
    let mut bytes = Vec::with_capacity(64 << 10);
    loop {
        while let Some(length) = request_length(&bytes) {
            let response = if bytes.starts_with(b"GET /json") {
                JSON.as_bytes()
            } else {
                &response
            };
            bytes.drain(..length);
            stream.write_all(response).await?;
        }
        if stream.read_buf(&mut bytes).await? == 0 {
            return Ok(());
        }
    }
}

/// Returns the length of the first request if it is complete. The clients send `Content-Length`, so
/// the proxies under test never use chunked encoding.
fn request_length(bytes: &[u8]) -> Option<usize> {
    let end = bytes.windows(4).position(|window| window == b"\r\n\r\n")? + 4;
    let head = std::str::from_utf8(&bytes[..end])
        .ok()?
        .to_ascii_lowercase();
    let length = head
        .split_once("\r\ncontent-length:")
        .and_then(|(_, rest)| rest.split("\r\n").next()?.trim().parse().ok())
        .unwrap_or(0);
    (bytes.len() >= end + length).then_some(end + length)
}
