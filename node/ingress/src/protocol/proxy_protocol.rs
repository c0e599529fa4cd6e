//! The PROXY protocol, with which a load balancer passes on the client's address.
//!
//! Version 1 (text) and version 2 (binary) of haproxy's proxy-protocol.txt are supported. The
//! header is never auto-detected, because any client could send one: it is required from the
//! configured addresses and not accepted from others. No byte beyond the header is consumed.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use tokio::io::AsyncReadExt as _;
use tokio::net::TcpStream;

/// The addresses of the client's connection to the load balancer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ProxyHeader {
    pub(crate) client: SocketAddr,
    /// The load balancer's address to which the client connected.
    pub(crate) local: SocketAddr,
    /// The client connected to the load balancer with TLS.
    pub(crate) tls: bool,
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum ProxyHeaderError {
    #[error("failed to read the PROXY header")]
    Io(#[from] io::Error),
    #[error("the connection does not begin with a PROXY header")]
    Missing,
    #[error("invalid PROXY header")]
    Invalid,
}

const V2_SIGNATURE: [u8; 12] = *b"\r\n\r\n\0\r\nQUIT\n";
const V1_PREFIX: &[u8] = b"PROXY ";
/// The limit for a version 1 header, including the CRLF.
const MAX_LINE_BYTES: usize = 107;
/// The limit for the addresses and TLV fields after the first 16 bytes of a version 2 header.
const MAX_PAYLOAD_BYTES: usize = 4 << 10;

/// Reads the header. Returns `None` if it has no client address, as for the load balancer's own
/// health checks.
pub(crate) async fn read(stream: &mut TcpStream) -> Result<Option<ProxyHeader>, ProxyHeaderError> {
    // Every header has at least 12 bytes.
    let mut first = [0; 12];
    stream.read_exact(&mut first).await?;
    if first == V2_SIGNATURE {
        let mut fixed = [0; 4];
        stream.read_exact(&mut fixed).await?;
        let length = usize::from(u16::from_be_bytes([fixed[2], fixed[3]]));
        if length > MAX_PAYLOAD_BYTES {
            return Err(ProxyHeaderError::Invalid);
        }
        let mut rest = vec![0; length];
        stream.read_exact(&mut rest).await?;
        return parse_v2(fixed[0], fixed[1], &rest).ok_or(ProxyHeaderError::Invalid);
    }
    if !first.starts_with(V1_PREFIX) {
        return Err(ProxyHeaderError::Missing);
    }
    let mut line = first.to_vec();
    while !line.ends_with(b"\r\n") {
        if line.len() >= MAX_LINE_BYTES {
            return Err(ProxyHeaderError::Invalid);
        }
        // Peek first, so that nothing after the header is consumed.
        let mut ahead = [0; MAX_LINE_BYTES];
        let peeked_len = stream
            .peek(&mut ahead[..MAX_LINE_BYTES - line.len()])
            .await?;
        if peeked_len == 0 {
            return Err(io::Error::from(io::ErrorKind::UnexpectedEof).into());
        }
        let end = ahead[..peeked_len].iter().position(|byte| *byte == b'\n');
        let mut piece = vec![0; end.map_or(peeked_len, |end| end + 1)];
        stream.read_exact(&mut piece).await?;
        line.extend(piece);
        if end.is_some() && !line.ends_with(b"\r\n") {
            return Err(ProxyHeaderError::Invalid);
        }
    }
    parse_v1(&line).ok_or(ProxyHeaderError::Invalid)
}

/// Parses a version 1 header, including the CRLF. Returns `None` if it is invalid, and `Some(None)`
/// if it is valid but has no client address.
fn parse_v1(line: &[u8]) -> Option<Option<ProxyHeader>> {
    let line = std::str::from_utf8(line).ok()?.strip_suffix("\r\n")?;
    let words: Vec<&str> = line.split(' ').collect();
    let (family, words) = match words.as_slice() {
        ["PROXY", "UNKNOWN", ..] => return Some(None),
        ["PROXY", family, words @ ..] => (*family, words),
        _ => return None,
    };
    let [source, destination, source_port, destination_port] = words else {
        return None;
    };
    let address = |text: &str| -> Option<IpAddr> {
        match family {
            "TCP4" => text.parse().ok().map(IpAddr::V4),
            "TCP6" => text.parse().ok().map(IpAddr::V6),
            _ => None,
        }
    };
    let port = |text: &str| -> Option<u16> {
        let plain = text.bytes().all(|b| b.is_ascii_digit()) && !text.starts_with("0");
        text.parse().ok().filter(|_| plain || text == "0")
    };
    Some(Some(ProxyHeader {
        client: SocketAddr::new(address(source)?, port(source_port)?),
        local: SocketAddr::new(address(destination)?, port(destination_port)?),
        tls: false,
    }))
}

/// Parses the part of a version 2 header that follows the signature. The result is as for
/// `parse_v1`.
fn parse_v2(version_command: u8, family: u8, rest: &[u8]) -> Option<Option<ProxyHeader>> {
    const LOCAL: u8 = 0x20;
    const PROXY: u8 = 0x21;
    const TCP_OVER_IPV4: u8 = 0x11;
    const TCP_OVER_IPV6: u8 = 0x21;
    match (version_command, family) {
        (LOCAL, _) => Some(None),
        (PROXY, TCP_OVER_IPV4) => {
            let ([a, b, c, d, e, f, g, h, ports @ ..], tlvs) = rest.split_first_chunk::<12>()?;
            let source = Ipv4Addr::new(*a, *b, *c, *d).into();
            let destination = Ipv4Addr::new(*e, *f, *g, *h).into();
            Some(Some(from_addresses(source, destination, *ports, tlvs)))
        }
        (PROXY, TCP_OVER_IPV6) => {
            let (source, rest) = rest.split_first_chunk::<16>()?;
            let (destination, rest) = rest.split_first_chunk::<16>()?;
            let (ports, tlvs) = rest.split_first_chunk::<4>()?;
            let source = Ipv6Addr::from(*source).into();
            let destination = Ipv6Addr::from(*destination).into();
            Some(Some(from_addresses(source, destination, *ports, tlvs)))
        }
        // The other families are not TCP, so the client's address is unknown.
        (PROXY, _) => Some(None),
        _ => None,
    }
}

fn from_addresses(source: IpAddr, destination: IpAddr, ports: [u8; 4], tlvs: &[u8]) -> ProxyHeader {
    let [a, b, c, d] = ports;
    ProxyHeader {
        client: SocketAddr::new(source, u16::from_be_bytes([a, b])),
        local: SocketAddr::new(destination, u16::from_be_bytes([c, d])),
        tls: client_used_tls(tlvs).unwrap_or(false),
    }
}

/// Reads from the type-length-value fields after the addresses whether the client used TLS. Returns
/// `None` if that field is absent.
fn client_used_tls(mut tlvs: &[u8]) -> Option<bool> {
    const PP2_TYPE_SSL: u8 = 0x20;
    const PP2_CLIENT_SSL: u8 = 0x01;
    loop {
        let (&[kind, high, low], rest) = tlvs.split_first_chunk()?;
        let (value, rest) = rest.split_at_checked(u16::from_be_bytes([high, low]).into())?;
        if kind == PP2_TYPE_SSL {
            return Some(value.first()? & PP2_CLIENT_SSL != 0);
        }
        tlvs = rest;
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::AsyncWriteExt as _;
    use tokio::net::TcpListener;

    use super::*;

    /// Sends `bytes` in writes of `piece` bytes. Returns the parsed header and the unread rest.
    async fn send_and_parse(
        bytes: &[u8],
        piece: usize,
    ) -> (Result<Option<ProxyHeader>, ProxyHeaderError>, Vec<u8>) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let pieces: Vec<Vec<u8>> = bytes.chunks(piece).map(<[u8]>::to_vec).collect();
        let send_task = tokio::spawn(async move {
            let mut stream = TcpStream::connect(address).await.unwrap();
            stream.set_nodelay(true).unwrap();
            for piece in pieces {
                // The reader may already have closed the connection.
                let _ = stream.write_all(&piece).await;
                tokio::task::yield_now().await;
            }
            let _ = stream.shutdown().await;
            stream
        });
        let (mut stream, _) = listener.accept().await.unwrap();
        let read = read(&mut stream).await;
        let mut rest = Vec::new();
        if read.is_ok() {
            stream.read_to_end(&mut rest).await.unwrap();
        }
        drop(stream);
        drop(send_task.await.unwrap());
        (read, rest)
    }

    fn version_2(command: u8, family: u8, rest: &[u8]) -> Vec<u8> {
        let mut bytes = V2_SIGNATURE.to_vec();
        bytes.extend([command, family]);
        bytes.extend(u16::try_from(rest.len()).unwrap().to_be_bytes());
        bytes.extend(rest);
        bytes
    }

    #[tokio::test]
    async fn only_the_header_is_consumed_however_the_input_is_split() {
        let v4 = Some(("192.0.2.7:4001", "198.51.100.1:443"));
        let v6 = Some(("[2001:db8::7]:4001", "[2001:db8::1]:443"));
        let mut addresses_6 = Vec::new();
        for address in ["2001:db8::7", "2001:db8::1"] {
            addresses_6.extend(address.parse::<Ipv6Addr>().unwrap().octets());
        }
        addresses_6.extend([0x0f, 0xa1, 0x01, 0xbb]);
        let addresses_4 = [192, 0, 2, 7, 198, 51, 100, 1, 0x0f, 0xa1, 0x01, 0xbb];
        // With a TLV field after the addresses, as some balancers send.
        let with_field = [&addresses_4[..], &[0x04, 0, 1, 9]].concat();
        type Expected = Option<(&'static str, &'static str)>;
        let headers: [(Vec<u8>, Expected); 7] = [
            (
                b"PROXY TCP4 192.0.2.7 198.51.100.1 4001 443\r\n".to_vec(),
                v4,
            ),
            (
                b"PROXY TCP6 2001:db8::7 2001:db8::1 4001 443\r\n".to_vec(),
                v6,
            ),
            (b"PROXY UNKNOWN\r\n".to_vec(), None),
            (b"PROXY UNKNOWN what ever follows\r\n".to_vec(), None),
            (version_2(0x21, 0x11, &with_field), v4),
            (version_2(0x21, 0x21, &addresses_6), v6),
            (version_2(0x20, 0, &[]), None),
        ];
        for (encoded, expected) in headers {
            for piece in [1, 7, 4096] {
                let bytes = [&encoded[..], b"GET / HTTP/1.1\r\n\r\nPROXY"].concat();
                let (read, rest) = send_and_parse(&bytes, piece).await;
                let header = read.unwrap().map(|header| (header.client, header.local));
                let expected = expected
                    .map(|(client, local)| (client.parse().unwrap(), local.parse().unwrap()));
                assert_eq!(header, expected, "{encoded:?} in pieces of {piece}");
                assert_eq!(rest, b"GET / HTTP/1.1\r\n\r\nPROXY", "{encoded:?}");
            }
        }
    }

    #[test]
    fn the_tls_flag_is_read_from_complete_fields_only() {
        let cases: [(&[u8], bool); 6] = [
            (&[], false),
            (&[0x20, 0, 5, 0x01, 0, 0, 0, 0], true),
            (&[0x04, 0, 1, 0x20, 0x20, 0, 5, 0x07, 0, 0, 0, 0], true),
            (&[0x20, 0, 5, 0x00, 0, 0, 0, 1], false),
            (&[0x20, 0, 5, 0x01], false),
            (&[0x20, 0, 0], false),
        ];
        for (tlvs, tls) in cases {
            for (family, addresses) in [(0x11, 12), (0x21, 36)] {
                let rest = [&vec![1; addresses], tlvs].concat();
                let header = parse_v2(0x21, family, &rest).unwrap().unwrap();
                assert_eq!(header.tls, tls, "{tlvs:?}");
            }
        }
    }

    #[tokio::test]
    async fn invalid_headers_are_rejected() {
        let long = format!("PROXY UNKNOWN {}\r\n", "x".repeat(200));
        let cases: [&[u8]; 12] = [
            b"GET / HTTP/1.1\r\nHost: a\r\n\r\n",
            b"PROXY",
            b"PROXY TCP4 192.0.2.7 198.51.100.1 4001\r\n",
            b"PROXY TCP4 192.0.2.7 198.51.100.1 4001 443 1\r\n",
            b"PROXY TCP4 2001:db8::7 2001:db8::1 4001 443\r\n",
            b"PROXY TCP4 192.0.2.7 198.51.100.1 65536 443\r\n",
            b"PROXY TCP4 192.0.2.7 198.51.100.1 +4001 443\r\n",
            b"PROXY TCP4 192.0.2.7 198.51.100.1 4001 443\nGET",
            b"PROXY UDP4 192.0.2.7 198.51.100.1 4001 443\r\n",
            long.as_bytes(),
            &version_2(0x31, 0x11, &[0; 12]),
            &version_2(0x21, 0x11, &[0; 11]),
        ];
        for bytes in cases {
            let (read, _) = send_and_parse(bytes, 4096).await;
            assert!(read.is_err(), "{:?}", String::from_utf8_lossy(bytes));
        }
    }
}
