//! Determines the client's address behind trusted proxies.
//!
//! Each proxy appends the address of its peer to `X-Forwarded-For`. The header is therefore read
//! from the right, and the first address that is not a trusted proxy is the client. Everything to
//! its left is under the client's control and is ignored.

use std::borrow::Cow;
use std::net::{IpAddr, SocketAddr};

use http::{HeaderMap, HeaderName, HeaderValue};

use super::forwarded_headers::{Client, X_FORWARDED_FOR, X_FORWARDED_PORT, X_FORWARDED_PROTO};
use super::headers::single;
use crate::config::Network;

#[derive(Clone, Debug, Default)]
pub(crate) struct TrustedProxies(Vec<Network>);

/// A longer chain of trusted proxies indicates a loop.
const MAX_HOPS: usize = 16;

impl TrustedProxies {
    pub(crate) fn new(networks: Vec<Network>) -> Self {
        Self(networks)
    }

    pub(crate) fn contains(&self, address: IpAddr) -> bool {
        self.0.iter().any(|network| network.contains(address))
    }

    /// Returns the client of a request that arrived on `connection` with the headers `received`.
    pub(crate) fn client<'a>(
        &self,
        connection: &'a Client,
        received: &HeaderMap,
    ) -> Cow<'a, Client> {
        let peer = connection.address.ip();
        if !self.contains(peer) {
            return Cow::Borrowed(connection);
        }
        let chain = received.get_all(&X_FORWARDED_FOR).iter();
        let mut hops = self.chain(peer, chain.rev().flat_map(elements_reversed));
        hops.reverse();
        // `scheme` is that of the connection to the ingress, and `proto` the one that the client
        // used.
        let scheme = connection.scheme;
        let proto = proto(received).unwrap_or(connection.proto);
        let port = single_value(received, &X_FORWARDED_PORT).and_then(|port| port.parse().ok());
        let port = port.filter(|port| *port > 0).unwrap_or(match proto {
            _ if proto == connection.proto => connection.port,
            "https" => 443,
            _ => 80,
        });
        // The port of a forwarded client is unknown.
        let address = SocketAddr::new(hops[0], 0);
        Cow::Owned(Client::via_proxies(&hops, address, port, [scheme, proto]))
    }

    /// Returns the hops, with `peer` first and the client last; never empty. `received`
    /// yields the header's elements from the right. An invalid element ends the chain, which makes
    /// the last valid hop the client.
    fn chain<'a>(&self, peer: IpAddr, received: impl Iterator<Item = &'a str>) -> Vec<IpAddr> {
        let mut hops = vec![peer.to_canonical()];
        for text in received.take(MAX_HOPS) {
            let Some(address) = address(text) else { break };
            hops.push(address);
            if !self.contains(address) {
                break;
            }
        }
        hops
    }
}

/// Splits a header value from the right. Invalid bytes in one element do not affect the others.
fn elements_reversed(value: &HeaderValue) -> impl Iterator<Item = &str> {
    let elements = value.as_bytes().rsplit(|byte| *byte == b',');
    elements.map(|element| std::str::from_utf8(element).map_or("?", str::trim))
}

/// Parses an address. Some proxies add a port, or brackets around an IPv6 address.
fn address(text: &str) -> Option<IpAddr> {
    let bare = text
        .strip_prefix('[')
        .and_then(|rest| rest.strip_suffix(']'));
    let without_port = bare.unwrap_or(text).parse().ok();
    let address =
        without_port.or_else(|| text.parse::<SocketAddr>().ok().map(|socket| socket.ip()))?;
    Some(address.to_canonical())
}

fn proto(headers: &HeaderMap) -> Option<&'static str> {
    let received = single_value(headers, &X_FORWARDED_PROTO)?;
    ["http", "https"]
        .into_iter()
        .find(|proto| received.eq_ignore_ascii_case(proto))
}

/// Returns the value of a header that occurs exactly once.
fn single_value<'a>(headers: &'a HeaderMap, name: &HeaderName) -> Option<&'a str> {
    single(headers, name)?.to_str().ok().map(str::trim)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol::forwarded_headers::ForwardedHeaders;

    fn trusted() -> TrustedProxies {
        let networks = ["10.0.0.0/8", "2001:db8:1::/48"];
        TrustedProxies::new(networks.iter().map(|text| text.parse().unwrap()).collect())
    }

    /// Returns the `X-Forwarded-For` value that the upstream gets.
    fn chain_of(client: &Client) -> String {
        let mut headers = HeaderMap::new();
        let host = HeaderValue::from_static("a.test");
        ForwardedHeaders::new(client, &host, None).add_to(&mut headers);
        headers[X_FORWARDED_FOR].to_str().unwrap().to_owned()
    }

    fn connection(peer: &str) -> Client {
        Client::new(SocketAddr::new(peer.parse().unwrap(), 4001), 8080, "http")
    }

    fn headers(received: &[(HeaderName, &str)]) -> HeaderMap {
        let mut headers = HeaderMap::new();
        for (name, value) in received {
            let value = HeaderValue::from_bytes(value.as_bytes()).unwrap();
            headers.append(name.clone(), value);
        }
        headers
    }

    #[test]
    fn the_client_is_the_rightmost_untrusted_address() {
        let table: &[(&str, &[&str], &str, &str)] = &[
            // Peer, received `X-Forwarded-For`, client, forwarded `X-Forwarded-For`.
            ("192.0.2.1", &[], "192.0.2.1", "192.0.2.1"),
            // The header of an untrusted peer is ignored.
            ("192.0.2.1", &["10.0.0.1"], "192.0.2.1", "192.0.2.1"),
            (
                "192.0.2.1",
                &["1.1.1.1", "10.0.0.1, 10.0.0.2"],
                "192.0.2.1",
                "192.0.2.1",
            ),
            (
                "10.0.0.1",
                &["192.0.2.7"],
                "192.0.2.7",
                "192.0.2.7, 10.0.0.1",
            ),
            (
                "::ffff:10.0.0.1",
                &["192.0.2.7"],
                "192.0.2.7",
                "192.0.2.7, 10.0.0.1",
            ),
            // Values that the client sent are to the left of those that proxies added.
            (
                "10.0.0.1",
                &["1.1.1.1, 192.0.2.7"],
                "192.0.2.7",
                "192.0.2.7, 10.0.0.1",
            ),
            (
                "10.0.0.1",
                &["10.0.0.9, 192.0.2.7"],
                "192.0.2.7",
                "192.0.2.7, 10.0.0.1",
            ),
            (
                "10.0.0.1",
                &["1.1.1.1", "192.0.2.7"],
                "192.0.2.7",
                "192.0.2.7, 10.0.0.1",
            ),
            // Several proxies.
            (
                "10.0.0.1",
                &["1.1.1.1, 192.0.2.7,2001:db8:1::5 , 10.0.0.2"],
                "192.0.2.7",
                "192.0.2.7, 2001:db8:1::5, 10.0.0.2, 10.0.0.1",
            ),
            (
                "2001:db8:1::1",
                &["2001:db8:2::1"],
                "2001:db8:2::1",
                "2001:db8:2::1, 2001:db8:1::1",
            ),
            (
                "10.0.0.1",
                &["::ffff:192.0.2.7"],
                "192.0.2.7",
                "192.0.2.7, 10.0.0.1",
            ),
            (
                "10.0.0.1",
                &["192.0.2.7:5000"],
                "192.0.2.7",
                "192.0.2.7, 10.0.0.1",
            ),
            (
                "10.0.0.1",
                &["[2001:db8:2::1]:5000"],
                "2001:db8:2::1",
                "2001:db8:2::1, 10.0.0.1",
            ),
            (
                "10.0.0.1",
                &["[2001:db8:2::1]"],
                "2001:db8:2::1",
                "2001:db8:2::1, 10.0.0.1",
            ),
            (
                "10.0.0.1",
                &["\u{e9}, 192.0.2.7"],
                "192.0.2.7",
                "192.0.2.7, 10.0.0.1",
            ),
            // A proxy's own request.
            ("10.0.0.1", &[], "10.0.0.1", "10.0.0.1"),
            ("10.0.0.1", &["10.0.0.2"], "10.0.0.2", "10.0.0.2, 10.0.0.1"),
            // After an invalid element, the last valid hop is the client.
            ("10.0.0.1", &["unknown"], "10.0.0.1", "10.0.0.1"),
            ("10.0.0.1", &["192.0.2.7, "], "10.0.0.1", "10.0.0.1"),
            (
                "10.0.0.1",
                &["192.0.2.7, _x, 10.0.0.2"],
                "10.0.0.2",
                "10.0.0.2, 10.0.0.1",
            ),
            ("10.0.0.1", &["192.0.2.7\u{e9}"], "10.0.0.1", "10.0.0.1"),
        ];
        for (peer, received, expected, chain) in table {
            let received: Vec<_> = received
                .iter()
                .map(|received| (X_FORWARDED_FOR, *received))
                .collect();
            let connection = connection(peer);
            let client = trusted().client(&connection, &headers(&received));
            let actual = (client.address.ip().to_string(), chain_of(&client));
            let expected = ((*expected).to_owned(), (*chain).to_owned());
            assert_eq!(actual, expected, "{peer} {received:?}");
        }
    }

    #[test]
    fn the_number_of_hops_is_limited() {
        let received = vec!["10.0.0.7"; 1_000].join(",");
        let hops = headers(&[(X_FORWARDED_FOR, &received)]);
        let connection = connection("10.0.0.1");
        let client = trusted().client(&connection, &hops);
        assert_eq!(chain_of(&client).split(", ").count(), MAX_HOPS + 1);
    }

    #[test]
    fn only_trusted_proxies_can_set_scheme_and_port() {
        type Received<'a> = &'a [(HeaderName, &'a str)];
        let table: &[(&str, Received<'_>, &str, u16)] = &[
            ("10.0.0.1", &[(X_FORWARDED_PROTO, "https")], "https", 443),
            ("10.0.0.1", &[(X_FORWARDED_PROTO, "HTTP")], "http", 8080),
            (
                "10.0.0.1",
                &[(X_FORWARDED_PROTO, "https"), (X_FORWARDED_PORT, "8443")],
                "https",
                8443,
            ),
            ("10.0.0.1", &[(X_FORWARDED_PORT, "0")], "http", 8080),
            (
                "10.0.0.1",
                &[(X_FORWARDED_PROTO, "https, http")],
                "http",
                8080,
            ),
            (
                "10.0.0.1",
                &[(X_FORWARDED_PROTO, "https"), (X_FORWARDED_PROTO, "http")],
                "http",
                8080,
            ),
            (
                "192.0.2.1",
                &[(X_FORWARDED_PROTO, "https"), (X_FORWARDED_PORT, "1")],
                "http",
                8080,
            ),
        ];
        for (peer, received, proto, port) in table {
            let connection = connection(peer);
            let client = trusted().client(&connection, &headers(received));
            assert_eq!(
                (client.proto, client.port),
                (*proto, *port),
                "{peer} {received:?}"
            );
            assert_eq!(
                client.scheme, "http",
                "the connection's scheme is unchanged"
            );
        }
    }
}
