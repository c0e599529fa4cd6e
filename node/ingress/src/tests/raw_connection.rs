//! An HTTP/1.1 connection that sends exactly the given bytes.

use std::net::SocketAddr;

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};

use super::harness::TIMEOUT;

pub(super) struct RawConnection {
    pub(super) stream: TcpStream,
    /// Bytes that were received but not consumed yet.
    read: Vec<u8>,
}

#[derive(Debug)]
pub(super) struct RawResponse {
    pub(super) status: u16,
    /// The header lines in lower case, without the status line.
    pub(super) head: String,
    pub(super) body: Vec<u8>,
}

impl RawResponse {
    pub(super) fn text(self) -> String {
        String::from_utf8(self.body).unwrap()
    }

    pub(super) fn header(&self, name: &str) -> Option<&str> {
        let lines = self.head.lines().filter_map(|line| line.split_once(": "));
        lines
            .filter(|(header_name, _)| *header_name == name)
            .map(|(_, value)| value)
            .next()
    }
}

impl RawConnection {
    pub(super) fn new(stream: TcpStream) -> Self {
        let read = Vec::new();
        Self { stream, read }
    }

    pub(super) async fn connect(address: SocketAddr) -> Self {
        let stream = tokio::time::timeout(TIMEOUT, TcpStream::connect(address)).await;
        Self::new(stream.expect("connects").unwrap())
    }

    /// Accepts a connection, so that a test can act as the server.
    pub(super) async fn accept(listener: &TcpListener) -> Self {
        let accepted = tokio::time::timeout(TIMEOUT, listener.accept()).await;
        Self {
            stream: accepted.expect("a connection").unwrap().0,
            read: Vec::new(),
        }
    }

    pub(super) async fn send(&mut self, bytes: impl AsRef<[u8]>) {
        self.stream.write_all(bytes.as_ref()).await.unwrap();
    }

    pub(super) async fn get(&mut self, host: &str, path: &str) {
        self.send(format!("GET {path} HTTP/1.1\r\nHost: {host}\r\n\r\n"))
            .await;
    }

    /// Reads the next response with its body.
    pub(super) async fn response(&mut self) -> RawResponse {
        self.response_or_close().await.expect("a response")
    }

    /// Reads the next response that is not an interim one. Set `head_only` for a HEAD request.
    pub(super) async fn final_response(&mut self, head_only: bool) -> Option<RawResponse> {
        loop {
            let response = self.head().await?;
            match response.status {
                100 | 102 | 103 => {}
                _ if head_only => return Some(response),
                _ => return Some(self.with_body(response).await),
            }
        }
    }

    /// Reads the next response, or returns `None` if the connection closes first.
    pub(super) async fn response_or_close(&mut self) -> Option<RawResponse> {
        let response = self.head().await?;
        Some(self.with_body(response).await)
    }

    async fn head(&mut self) -> Option<RawResponse> {
        let head = self.read_until(b"\r\n\r\n").await?;
        let head = String::from_utf8(head).unwrap();
        let (first, head) = head.split_once("\r\n").unwrap();
        let status = first.split(' ').nth(1).unwrap().parse().unwrap();
        Some(RawResponse {
            status,
            head: head.to_lowercase(),
            body: Vec::new(),
        })
    }

    async fn with_body(&mut self, mut response: RawResponse) -> RawResponse {
        if let Some(length) = response.header("content-length") {
            response.body = self.read_exact(length.parse().unwrap()).await;
        } else if response.header("transfer-encoding").is_some() {
            while let Some(chunk) = self.chunk().await {
                response.body.extend(chunk);
            }
        }
        response
    }

    /// Reads the next chunk. Returns `None` for the last one, and discards its trailers.
    pub(super) async fn chunk(&mut self) -> Option<Vec<u8>> {
        let size = self.read_until(b"\r\n").await.expect("a chunk size");
        let size = std::str::from_utf8(&size).unwrap().trim();
        let size = usize::from_str_radix(size, 16).unwrap();
        if size == 0 {
            while self.read_until(b"\r\n").await.expect("trailers") != b"\r\n" {}
            return None;
        }
        let chunk = self.read_exact(size).await;
        assert_eq!(self.read_exact(2).await, b"\r\n");
        Some(chunk)
    }

    pub(super) async fn read_exact(&mut self, count: usize) -> Vec<u8> {
        while self.read.len() < count {
            assert!(self.fill().await, "the connection ended");
        }
        self.read.drain(..count).collect()
    }

    /// Waits until the peer closes the connection, ignoring any data.
    pub(super) async fn wait_for_close(&mut self) {
        while self.fill().await {}
    }

    pub(super) async fn read_until(&mut self, end: &[u8]) -> Option<Vec<u8>> {
        loop {
            if let Some(at) = self
                .read
                .windows(end.len())
                .position(|window| window == end)
            {
                return Some(self.read.drain(..at + end.len()).collect());
            }
            if !self.fill().await {
                return None;
            }
        }
    }

    /// Reads more bytes. Returns false at the end of the stream.
    async fn fill(&mut self) -> bool {
        let read = self.stream.read_buf(&mut self.read);
        let read = tokio::time::timeout(TIMEOUT, read)
            .await
            .expect("data or a close");
        // A reset also counts as the end, because the ingress may close with unread input.
        read.unwrap_or(0) > 0
    }
}
