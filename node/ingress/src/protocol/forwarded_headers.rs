//! What frontends are told of who asked, in headers that no client can write.
//!
//! Nearly all of it is the same for every request of a connection, and is written down once.

use std::net::{IpAddr, SocketAddr};

use bytes::BytesMut;
use http::header::HOST;
use http::{HeaderMap, HeaderName, HeaderValue};

pub(crate) const X_FORWARDED_FOR: HeaderName = HeaderName::from_static("x-forwarded-for");
pub(crate) const X_FORWARDED_PROTO: HeaderName = HeaderName::from_static("x-forwarded-proto");
pub(crate) const X_FORWARDED_PORT: HeaderName = HeaderName::from_static("x-forwarded-port");
const X_FORWARDED_HOST: HeaderName = HeaderName::from_static("x-forwarded-host");
pub(crate) const X_REQUEST_ID: HeaderName = HeaderName::from_static("x-request-id");

/// Who asked, and through which door.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Client {
    pub(crate) address: SocketAddr,
    /// Port of the ingress the connection came to.
    pub(crate) port: u16,
    /// What the connection speaks, "http" or "https".
    pub(crate) scheme: &'static str,
    /// What the client speaks: something else only if a trusted proxy or a PROXY header reports it.
    pub(crate) proto: &'static str,
    /// All of this as frontends are told: lines of a head.
    lines: String,
}

/// What a request carries of ours, beside the headers of its client.
#[derive(Clone, Debug)]
pub(crate) struct Forwarded<'a> {
    client: &'a str,
    /// As the client wrote it, port included.
    pub(crate) host: &'a HeaderValue,
    /// None when an id of the client's is passed on.
    request_id: Option<RequestId>,
}

/// 32 hexadecimal digits.
type RequestId = [u8; 32];

impl Client {
    /// Whoever is at the other end of a connection that came to `port`.
    pub(crate) fn new(address: SocketAddr, port: u16, scheme: &'static str) -> Self {
        Self::via_proxies(&[address.ip()], address, port, [scheme; 2])
    }

    /// A client with the trusted proxies behind him, in the order in which they passed his request on. What
    /// the connection speaks is said first, then what he does.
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

/// As it is displayed, at a tenth of the cost: every connection has one written.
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

impl<'a> Forwarded<'a> {
    /// `request_id` is the number that the request gets, unless its client has given it one.
    pub(crate) fn new(client: &'a Client, host: &'a HeaderValue, request_id: Option<u128>) -> Self {
        Self {
            client: &client.lines,
            host,
            request_id: request_id.map(hexadecimal),
        }
    }

    /// The id that it gives the request.
    pub(crate) fn request_id(&self) -> Option<HeaderValue> {
        HeaderValue::from_bytes(self.request_id.as_ref()?).ok()
    }

    /// Writes the lines of a head, `Host` first, where servers look for it.
    pub(crate) fn write(&self, into: &mut BytesMut) {
        let host = self.host.as_bytes();
        into.extend_from_slice(b"host: ");
        into.extend_from_slice(host);
        into.extend_from_slice(b"\r\nx-forwarded-host: ");
        into.extend_from_slice(host);
        into.extend_from_slice(b"\r\n");
        into.extend_from_slice(self.client.as_bytes());
        if let Some(id) = &self.request_id {
            into.extend_from_slice(b"x-request-id: ");
            into.extend_from_slice(id);
            into.extend_from_slice(b"\r\n");
        }
    }

    /// No less than [`Forwarded::write`] writes.
    pub(crate) fn max_len(&self) -> usize {
        2 * self.host.len() + self.client.len() + 96
    }

    /// The same as headers, in the place of whatever stands there under these names.
    pub(crate) fn add_to(&self, headers: &mut HeaderMap) {
        headers.insert(HOST, self.host.clone());
        headers.insert(X_FORWARDED_HOST, self.host.clone());
        for (name, value) in self.client.lines().filter_map(|line| line.split_once(": ")) {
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
    fn addresses_are_written_as_they_are_displayed() {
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

    /// Lines in a head, and headers, are two ways to say the same.
    #[test]
    fn it_is_written_as_it_is_told() {
        let client = Client::new("[::ffff:192.0.2.7]:999".parse().unwrap(), 8443, "https");
        let host = HeaderValue::from_static("a.test:8443");
        for id in [None, Some(0xabc)] {
            let forwarded = Forwarded::new(&client, &host, id);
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
