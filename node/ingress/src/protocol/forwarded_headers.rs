//! The headers that identify the client and the request to upstreams. An untrusted client
//! cannot set them, except for a valid `X-Request-Id`.
//!
//! Most of them are the same for all requests of a connection, so they are formatted once.

use std::net::{IpAddr, SocketAddr};

use bytes::BytesMut;
use http::header::HOST;
use http::{HeaderMap, HeaderName, HeaderValue};

pub(crate) const X_FORWARDED_FOR: HeaderName = HeaderName::from_static("x-forwarded-for");
pub(crate) const X_FORWARDED_PROTO: HeaderName = HeaderName::from_static("x-forwarded-proto");
pub(crate) const X_FORWARDED_PORT: HeaderName = HeaderName::from_static("x-forwarded-port");
const X_FORWARDED_HOST: HeaderName = HeaderName::from_static("x-forwarded-host");
pub(crate) const X_REQUEST_ID: HeaderName = HeaderName::from_static("x-request-id");

/// The origin of a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Client {
    pub(crate) address: SocketAddr,
    /// The port that the client connected to.
    pub(crate) port: u16,
    /// The scheme of the connection: "http" or "https".
    pub(crate) scheme: &'static str,
    /// The scheme that the client uses. It differs from `scheme` only if a trusted proxy or a PROXY
    /// header reports another.
    pub(crate) proto: &'static str,
    /// The formatted `X-Forwarded-*` header lines.
    lines: String,
}

/// The headers that the ingress adds to a request.
#[derive(Clone, Debug)]
pub(crate) struct ForwardedHeaders<'a> {
    /// The `X-Forwarded-*` header lines that describe the client, from `Client::lines`.
    client_lines: &'a str,
    /// As the client sent it, including the port.
    pub(crate) host: &'a HeaderValue,
    /// `None` if the client's own id is passed on.
    request_id: Option<RequestId>,
}

/// 32 hexadecimal digits.
type RequestId = [u8; 32];

impl Client {
    /// A client that is connected directly to `port`.
    pub(crate) fn new(address: SocketAddr, port: u16, scheme: &'static str) -> Self {
        Self::via_proxies(&[address.ip()], address, port, [scheme; 2])
    }

    /// A client behind trusted proxies. `hops` starts with the client and ends with the nearest
    /// proxy.
    pub(crate) fn via_proxies(
        hops: &[IpAddr],
        address: SocketAddr,
        port: u16,
        [scheme, proto]: [&'static str; 2],
    ) -> Self {
        let mut lines = String::with_capacity(96);
        lines.push_str("x-forwarded-for: ");
        for (index, hop) in hops.iter().enumerate() {
            if index > 0 {
                lines.push_str(", ");
            }
            push_address(&mut lines, hop.to_canonical());
        }
        lines.push_str("\r\nx-forwarded-proto: ");
        lines.push_str(proto);
        lines.push_str("\r\nx-forwarded-port: ");
        push_number(&mut lines, port);
        lines.push_str("\r\n");
        Self {
            address,
            port,
            scheme,
            proto,
            lines,
        }
    }
}

/// Equivalent to `Display` at a tenth of the cost. It runs for every connection.
fn push_address(into: &mut String, address: IpAddr) {
    let IpAddr::V4(address) = address else {
        return into.push_str(&address.to_string());
    };
    for (index, octet) in address.octets().into_iter().enumerate() {
        if index > 0 {
            into.push('.');
        }
        push_number(into, octet.into());
    }
}

fn push_number(into: &mut String, number: u16) {
    if number > 9 {
        push_number(into, number / 10);
    }
    into.push(char::from(b'0' + (number % 10) as u8));
}

impl<'a> ForwardedHeaders<'a> {
    /// `request_id` is `None` if the client has sent a valid id.
    pub(crate) fn new(client: &'a Client, host: &'a HeaderValue, request_id: Option<u128>) -> Self {
        Self {
            client_lines: &client.lines,
            host,
            request_id: request_id.map(hexadecimal),
        }
    }

    /// Returns the generated request id, if there is one.
    pub(crate) fn request_id(&self) -> Option<HeaderValue> {
        HeaderValue::from_bytes(self.request_id.as_ref()?).ok()
    }

    /// Writes the header lines. `Host` comes first, as servers expect.
    pub(crate) fn write(&self, into: &mut BytesMut) {
        let host = self.host.as_bytes();
        into.extend_from_slice(b"host: ");
        into.extend_from_slice(host);
        into.extend_from_slice(b"\r\nx-forwarded-host: ");
        into.extend_from_slice(host);
        into.extend_from_slice(b"\r\n");
        into.extend_from_slice(self.client_lines.as_bytes());
        if let Some(id) = &self.request_id {
            into.extend_from_slice(b"x-request-id: ");
            into.extend_from_slice(id);
            into.extend_from_slice(b"\r\n");
        }
    }

    /// Returns an upper bound for the bytes that [`ForwardedHeaders::write`] writes.
    pub(crate) fn max_len(&self) -> usize {
        2 * self.host.len() + self.client_lines.len() + 96
    }

    /// Inserts the same headers into a map, replacing existing values.
    pub(crate) fn add_to(&self, headers: &mut HeaderMap) {
        headers.insert(HOST, self.host.clone());
        headers.insert(X_FORWARDED_HOST, self.host.clone());
        for (name, value) in self
            .client_lines
            .lines()
            .filter_map(|line| line.split_once(": "))
        {
            if let (Ok(name), Ok(value)) =
                (HeaderName::try_from(name), HeaderValue::try_from(value))
            {
                headers.insert(name, value);
            }
        }
        if let Some(id) = self.request_id() {
            headers.insert(X_REQUEST_ID, id);
        }
    }
}

fn hexadecimal(id: u128) -> RequestId {
    const DIGITS: &[u8; 16] = b"0123456789abcdef";
    let mut text = [0; 32];
    for (pair, byte) in text.chunks_exact_mut(2).zip(id.to_be_bytes()) {
        pair[0] = DIGITS[usize::from(byte >> 4)];
        pair[1] = DIGITS[usize::from(byte & 15)];
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_are_formatted_like_display() {
        let all = ["0.0.0.0", "192.0.2.7", "10.200.30.255", "2001:db8::7"];
        for text in all {
            let mut written = String::new();
            push_address(&mut written, text.parse().unwrap());
            assert_eq!(written, text);
        }
        let mut written = String::new();
        for port in [0, 80, 8443, u16::MAX] {
            push_number(&mut written, port);
            written.push(' ');
        }
        assert_eq!(written, "0 80 8443 65535 ");
    }

    #[test]
    fn header_lines_and_header_map_are_equivalent() {
        let client = Client::new("[::ffff:192.0.2.7]:999".parse().unwrap(), 8443, "https");
        let host = HeaderValue::from_static("a.test:8443");
        for id in [None, Some(0xabc)] {
            let forwarded = ForwardedHeaders::new(&client, &host, id);
            let mut headers = HeaderMap::new();
            forwarded.add_to(&mut headers);
            let mut as_headers: Vec<String> = headers
                .iter()
                .map(|(name, value)| format!("{name}: {}", value.to_str().unwrap()))
                .collect();
            as_headers.sort();
            let mut bytes = BytesMut::new();
            forwarded.write(&mut bytes);
            assert!(bytes.len() <= forwarded.max_len());
            let head = String::from_utf8(bytes.to_vec()).unwrap();
            assert!(head.starts_with("host: a.test:8443\r\n") && head.ends_with("\r\n"));
            let mut written: Vec<_> = head.lines().collect();
            written.sort_unstable();
            assert_eq!(written, as_headers);
            assert_eq!(written.len(), 5 + usize::from(id.is_some()));
            assert!(written.contains(&"x-forwarded-for: 192.0.2.7"));
        }
    }
}
