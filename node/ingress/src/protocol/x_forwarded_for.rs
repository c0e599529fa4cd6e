//! Whose request it is, when proxies before the ingress pass it on.
//!
//! Every proxy adds to the right of `X-Forwarded-For` whom it heard. So what stands there is true from the
//! right, for as long as those who added it are trusted; the first who is not is the client, and all to
//! the left of him is only what he says himself. Pure: addresses and headers in, a client out.

use std::borrow::Cow;
use std::net::{IpAddr, SocketAddr};

use http::{HeaderMap, HeaderName, HeaderValue};

use super::forwarded_headers::{Client, X_FORWARDED_FOR, X_FORWARDED_PORT, X_FORWARDED_PROTO};
use crate::config::Network;

/// Proxies whose word is believed.
#[derive(Clone, Debug, Default)]
pub(crate) struct TrustedProxies(Vec<Network>);

/// Trusted proxies behind one another; who needs more has a loop.
const MAX_HOPS: usize = 16;

impl TrustedProxies {
    pub(crate) fn new(networks: Vec<Network>) -> Self {
        Self(networks)
    }

    pub(crate) fn contains(&self, address: IpAddr) -> bool {
        self.0.iter().any(|network| network.contains(address))
    }

    /// Whose request it is that came over `connection` with these headers.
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
        let scheme = connection.scheme;
        let proto = proto(received).unwrap_or(connection.proto);
        let port = single_value(received, &X_FORWARDED_PORT).and_then(|port| port.parse().ok());
        let port = port.filter(|port| *port > 0).unwrap_or(match proto {
            _ if proto == connection.proto => connection.port,
            "https" => 443,
            _ => 80,
        });
        // The port of a client that is passed on is not known.
        let address = SocketAddr::new(hops[0], 0);
        Cow::Owned(Client::via_proxies(&hops, address, port, [scheme, proto]))
    }

    /// The trusted hops from the nearest on, and behind them the client; never empty. `said` is what they
    /// say, from the right. What is no address ends it: then the last hop speaks for itself.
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

/// The elements of a list in a header. Whoever writes nonsense into one spoils none that others added.
fn elements_reversed(value: &HeaderValue) -> impl Iterator<Item = &str> {
    let elements = value.as_bytes().rsplit(|byte| *byte == b',');
    elements.map(|one| std::str::from_utf8(one).map_or("?", str::trim))
}

/// Some proxies write a port behind it, or brackets around one of IPv6.
fn address(text: &str) -> Option<IpAddr> {
    let bare = text
        .strip_prefix('[')
        .and_then(|rest| rest.strip_suffix(']'));
    let without_port = bare.unwrap_or(text).parse().ok();
    let address = without_port.or_else(|| text.parse::<SocketAddr>().ok().map(|both| both.ip()))?;
    Some(address.to_canonical())
}

fn proto(headers: &HeaderMap) -> Option<&'static str> {
    let received = single_value(headers, &X_FORWARDED_PROTO)?;
    ["http", "https"]
        .into_iter()
        .find(|proto| received.eq_ignore_ascii_case(proto))
}

/// The value of a header that comes once.
fn single_value<'a>(headers: &'a HeaderMap, name: &HeaderName) -> Option<&'a str> {
    let mut all = headers.get_all(name).iter();
    match (all.next(), all.next()) {
        (Some(value), None) => value.to_str().ok().map(str::trim),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol::forwarded_headers::Forwarded;

    fn trusted() -> TrustedProxies {
        let networks = ["10.0.0.0/8", "2001:db8:1::/48"];
        TrustedProxies::new(networks.iter().map(|text| text.parse().unwrap()).collect())
    }

    /// As frontends are told.
    fn chain_of(client: &Client) -> String {
        let mut headers = HeaderMap::new();
        let host = HeaderValue::from_static("a.test");
        Forwarded::new(client, &host, None).add_to(&mut headers);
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
    fn the_client_is_the_first_from_the_right_who_is_not_trusted() {
        let table: &[(&str, &[&str], &str, &str)] = &[
            // peer, X-Forwarded-For, client, what a frontend is told
            ("192.0.2.1", &[], "192.0.2.1", "192.0.2.1"),
            // Whoever is not trusted may say what he likes.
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
            // What the client sent himself stands to the left of what was added.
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
            // Through several.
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
            // A proxy that asks for itself.
            ("10.0.0.1", &[], "10.0.0.1", "10.0.0.1"),
            ("10.0.0.1", &["10.0.0.2"], "10.0.0.2", "10.0.0.2, 10.0.0.1"),
            // What is no address is nobody's: the last known hop stands for it.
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
            let found = (client.address.ip().to_string(), chain_of(&client));
            let expected = ((*expected).to_owned(), (*chain).to_owned());
            assert_eq!(found, expected, "{peer} {received:?}");
        }
    }

    #[test]
    fn a_loop_of_proxies_has_an_end() {
        let received = vec!["10.0.0.7"; 1_000].join(",");
        let hops = headers(&[(X_FORWARDED_FOR, &received)]);
        let connection = connection("10.0.0.1");
        let client = trusted().client(&connection, &hops);
        assert_eq!(chain_of(&client).split(", ").count(), MAX_HOPS + 1);
    }

    #[test]
    fn what_the_client_speaks_is_said_by_the_trusted_alone() {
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
            assert_eq!(client.scheme, "http", "the connection is what it is");
        }
    }
}
