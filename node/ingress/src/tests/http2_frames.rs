//! Writes and reads raw HTTP/2 frames.

use tokio::io::AsyncReadExt as _;
use tokio::net::TcpStream;

use super::harness::{HOST, TIMEOUT};

pub(super) const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
pub(super) const DATA: u8 = 0;
pub(super) const HEADERS: u8 = 1;
pub(super) const PRIORITY: u8 = 2;
pub(super) const RST_STREAM: u8 = 3;
pub(super) const SETTINGS: u8 = 4;
pub(super) const PING: u8 = 6;
pub(super) const GOAWAY: u8 = 7;
pub(super) const CONTINUATION: u8 = 9;
pub(super) const END_STREAM: u8 = 1;
pub(super) const END_HEADERS: u8 = 4;

pub(super) fn frame(kind: u8, flags: u8, stream: u32, payload: &[u8]) -> Vec<u8> {
    let length = u32::try_from(payload.len()).unwrap().to_be_bytes();
    let mut frame = vec![length[1], length[2], length[3], kind, flags];
    frame.extend(stream.to_be_bytes());
    frame.extend(payload);
    frame
}

/// Returns the HPACK header block of a GET request, without compression (RFC 7541, 6.2.2 and
/// appendix A).
pub(super) fn header_block(path: &str) -> Vec<u8> {
    // `:method GET` and `:scheme http` are indexed fields. `:path` and `:authority` have indexed
    // names.
    let mut block = vec![0x82, 0x86];
    for (index, value) in [(4u8, path), (1, HOST)] {
        block.extend([index, u8::try_from(value.len()).unwrap()]);
        block.extend(value.as_bytes());
    }
    block
}

/// Returns the type, stream id and payload of the next frame.
pub(super) async fn read_frame(client: &mut TcpStream) -> (u8, u32, Vec<u8>) {
    let frame = async {
        let mut header = [0; 9];
        client.read_exact(&mut header).await?;
        let length = u32::from_be_bytes([0, header[0], header[1], header[2]]);
        let mut payload = vec![0; length as usize];
        client.read_exact(&mut payload).await?;
        let stream = u32::from_be_bytes([header[5], header[6], header[7], header[8]]);
        std::io::Result::Ok((header[3], stream, payload))
    };
    let frame = tokio::time::timeout(TIMEOUT, frame).await;
    frame.expect("a frame").expect("an open connection")
}
