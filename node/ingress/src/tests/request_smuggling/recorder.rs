//! A backend that records requests, and rejects ambiguous framing.

use std::net::SocketAddr;
use std::sync::{Arc, Mutex};

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio_util::task::AbortOnDropHandle;

/// Responds to each complete request with its method and target.
pub(super) struct Recorder {
    pub(super) address: SocketAddr,
    recording: Arc<Mutex<Recording>>,
    _accept_task: AbortOnDropHandle<()>,
}

#[derive(Clone, Debug, Default)]
pub(super) struct Recording {
    /// The method and target of each complete request.
    pub(super) requests: Vec<String>,
    /// Input that was rejected as invalid.
    pub(super) stray_bytes: Vec<String>,
    pub(super) bytes: usize,
}

/// The result of parsing the start of the input.
enum Parsed {
    Complete {
        /// The method and target.
        line: String,
        /// The bytes of the whole request, including its body.
        length: usize,
    },
    Incomplete,
    /// Not a request, or an ambiguous one.
    Invalid,
}

impl Recorder {
    pub(super) async fn start() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let recording = Arc::<Mutex<Recording>>::default();
        let shared = Arc::clone(&recording);
        let accept_task = tokio::spawn(async move {
            loop {
                let (stream, _) = listener.accept().await.unwrap();
                tokio::spawn(serve(stream, Arc::clone(&shared)));
            }
        });
        Self {
            address,
            recording,
            _accept_task: AbortOnDropHandle::new(accept_task),
        }
    }

    /// Returns what was received since the last call.
    pub(super) fn take(&self) -> Recording {
        std::mem::take(&mut self.recording.lock().unwrap())
    }
}

async fn serve(mut stream: TcpStream, recording: Arc<Mutex<Recording>>) {
    let mut bytes = Vec::new();
    loop {
        let count = stream.read_buf(&mut bytes).await.unwrap_or(0);
        recording.lock().unwrap().bytes += count;
        if count == 0 {
            return;
        }
        loop {
            let line = match parse(&bytes) {
                Parsed::Incomplete => break,
                Parsed::Complete { line, length } => {
                    bytes.drain(..length);
                    line
                }
                Parsed::Invalid => {
                    let text = String::from_utf8_lossy(&bytes).into_owned();
                    recording.lock().unwrap().stray_bytes.push(text);
                    return;
                }
            };
            let length = line.len();
            let body = if line.starts_with("HEAD ") { "" } else { &line };
            let response = format!("HTTP/1.1 200 OK\r\nContent-Length: {length}\r\n\r\n{body}");
            recording.lock().unwrap().requests.push(line.clone());
            if stream.write_all(response.as_bytes()).await.is_err() {
                return;
            }
        }
    }
}

fn parse(bytes: &[u8]) -> Parsed {
    let Some(end) = find(bytes, b"\r\n\r\n") else {
        return Parsed::Incomplete;
    };
    let Ok(head) = std::str::from_utf8(&bytes[..end]) else {
        return Parsed::Invalid;
    };
    let mut lines = head.split("\r\n");
    let words: Vec<&str> = lines.next().unwrap_or_default().split(' ').collect();
    let [method, target, "HTTP/1.1"] = words[..] else {
        return Parsed::Invalid;
    };
    let (mut lengths, mut chunked, mut hosts) = (Vec::new(), 0, 0);
    for line in lines {
        let Some((name, value)) = line.split_once(": ") else {
            return Parsed::Invalid;
        };
        match name.to_ascii_lowercase().as_str() {
            "content-length" => lengths.push(value.parse::<usize>()),
            "transfer-encoding" if value == "chunked" => chunked += 1,
            "transfer-encoding" => return Parsed::Invalid,
            "host" => hosts += 1,
            _ => {}
        }
    }
    let after = &bytes[end + 4..];
    let body = match (lengths.as_slice(), chunked) {
        ([], 0) => Some(0),
        ([Ok(length)], 0) => (after.len() >= *length).then_some(*length),
        ([], 1) => match chunks(after) {
            Ok(length) => length,
            Err(()) => return Parsed::Invalid,
        },
        _ => return Parsed::Invalid,
    };
    match body {
        _ if hosts != 1 => Parsed::Invalid,
        None => Parsed::Incomplete,
        Some(body) => Parsed::Complete {
            line: format!("{method} {target}"),
            length: end + 4 + body,
        },
    }
}

/// Returns the length of a chunked body with its trailers, or `None` if it is incomplete.
fn chunks(bytes: &[u8]) -> Result<Option<usize>, ()> {
    let mut at = 0;
    loop {
        let Some(end) = find(&bytes[at..], b"\r\n") else {
            return Ok(None);
        };
        let size = std::str::from_utf8(&bytes[at..at + end]).map_err(|_| ())?;
        let size = usize::from_str_radix(size, 16).map_err(|_| ())?;
        at += end + 2;
        if size == 0 {
            // Trailers, up to an empty line.
            while let Some(end) = find(&bytes[at..], b"\r\n") {
                at += end + 2;
                if end == 0 {
                    return Ok(Some(at));
                }
            }
            return Ok(None);
        }
        let Some(after) = bytes.get(at + size..at + size + 2) else {
            return Ok(None);
        };
        if after != b"\r\n" {
            return Err(());
        }
        at += size + 2;
    }
}

fn find(bytes: &[u8], what: &[u8]) -> Option<usize> {
    bytes.windows(what.len()).position(|window| window == what)
}
