//! Extracts and validates the host and path of a request.

use http::header::{COOKIE, HOST};
use http::uri::{Authority, PathAndQuery};
use http::{HeaderMap, HeaderValue, Method, Request, Uri, Version};

use super::host::{self, InvalidHost};
use crate::limit::MAX_HEADERS;

/// Why a request cannot be routed. The messages follow "The request was rejected: ".
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum InvalidTarget {
    #[error("{0}")]
    Host(#[from] InvalidHost),
    #[error("it has no host")]
    NoHost,
    #[error("it has more than one Host header")]
    MultipleHosts,
    #[error("its target does not match its Host header")]
    HostMismatch,
    /// Also for an HTTP/1 target that is a URL with another scheme than the connection's.
    #[error("its target is not a path")]
    Malformed,
    #[error("its method is not supported")]
    Method,
    #[error("it has more than {MAX_HEADERS} headers")]
    Headers,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct RequestTarget {
    /// The normalised host.
    pub(crate) host: String,
    /// As the client sent it, including the port.
    pub(crate) authority: HeaderValue,
    /// A path with its query, or "*".
    pub(crate) path: Uri,
}

impl RequestTarget {
    /// `scheme` is that of the connection.
    pub(crate) fn parse<B>(request: &Request<B>, scheme: &str) -> Result<Self, InvalidTarget> {
        if [Method::CONNECT, Method::TRACE].contains(request.method()) {
            return Err(InvalidTarget::Method);
        }
        // The HTTP/1.1 parsers enforce this limit, but h2 does not.
        if request.headers().len() > MAX_HEADERS
            && count_with_cookies_joined(request.headers()) > MAX_HEADERS
        {
            return Err(InvalidTarget::Headers);
        }
        let authority = authority(request, scheme)?;
        let text = authority.to_str().map_err(|_| InvalidHost::Character)?;
        let host = host::normalise(text)?.into_owned();
        let path = match request.uri().path_and_query() {
            Some(path) if path.as_str() == "*" && request.method() != Method::OPTIONS => None,
            Some(path) if path.as_str().starts_with(['/', '*']) => Some(path.clone()),
            // Add the missing slash, for "http://host?query" and for HTTP/2 without a path.
            Some(path) => PathAndQuery::try_from(format!("/{}", path.as_str())).ok(),
            None => Some(PathAndQuery::from_static("/")),
        };
        let path = path.ok_or(InvalidTarget::Malformed)?;
        Ok(Self {
            host,
            authority,
            path: Uri::from(path),
        })
    }
}

/// Counts all cookies as one header. Browsers send them separately in HTTP/2, and upstreams get
/// them joined.
fn count_with_cookies_joined(headers: &HeaderMap) -> usize {
    headers.len() - headers.get_all(COOKIE).iter().count().saturating_sub(1)
}

/// Returns the authority, on which the target and the `Host` header must agree.
fn authority<B>(request: &Request<B>, scheme: &str) -> Result<HeaderValue, InvalidTarget> {
    let mut hosts = request.headers().get_all(HOST).iter();
    let header = hosts.next();
    if hosts.next().is_some() {
        return Err(InvalidTarget::MultipleHosts);
    }
    let Some(target) = request.uri().authority() else {
        return header.cloned().ok_or(InvalidTarget::NoHost);
    };
    if request.version() < Version::HTTP_2 && request.uri().scheme_str() != Some(scheme) {
        return Err(InvalidTarget::Malformed);
    }
    if header.is_some_and(|header| !same_authority(header, target, request.uri().scheme_str())) {
        return Err(InvalidTarget::HostMismatch);
    }
    HeaderValue::try_from(target.as_str()).map_err(|_| InvalidTarget::Host(InvalidHost::Character))
}

/// Compares after scheme-based normalisation (RFC 9113, 8.3.1; RFC 9110, 4.2.3).
fn same_authority(header: &HeaderValue, target: &Authority, scheme: Option<&str>) -> bool {
    let default_port = match scheme {
        Some("https") => ":443",
        _ => ":80",
    };
    let [header, target] = [header.as_bytes(), target.as_str().as_bytes()].map(|authority| {
        let bare = authority.strip_suffix(default_port.as_bytes());
        bare.or(authority.strip_suffix(b":")).unwrap_or(authority)
    });
    header.eq_ignore_ascii_case(target)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn target(
        version: Version,
        method: &str,
        uri: &str,
        hosts: &[&str],
    ) -> Result<(String, String), InvalidTarget> {
        let mut request = Request::builder().version(version).method(method).uri(uri);
        for host in hosts {
            request = request.header(HOST, *host);
        }
        let request = request.body(()).expect("a request");
        RequestTarget::parse(&request, "http").map(|target| (target.host, target.path.to_string()))
    }

    #[test]
    fn host_and_path_are_extracted_or_rejected() {
        use InvalidTarget::{HostMismatch, Malformed, MultipleHosts, NoHost};
        // Method, target, `Host` headers, and the expected host and path.
        type Case = (
            &'static str,
            &'static str,
            &'static [&'static str],
            Expected,
        );
        type Expected = Result<(&'static str, &'static str), InvalidTarget>;
        let table: &[Case] = &[
            ("GET", "/a?b", &["WWW.test:80"], Ok(("www.test", "/a?b"))),
            (
                "GET",
                "http://www.test/a",
                &["www.test"],
                Ok(("www.test", "/a")),
            ),
            (
                "GET",
                "http://www.test?q",
                &["WWW.test"],
                Ok(("www.test", "/?q")),
            ),
            (
                "GET",
                "http://www.test/",
                &["other.test"],
                Err(HostMismatch),
            ),
            ("GET", "http://a:80/", &["a"], Ok(("a", "/"))),
            ("GET", "http://a/", &["a:80"], Ok(("a", "/"))),
            ("GET", "http://a:443/", &["a"], Err(HostMismatch)),
            (
                "GET",
                "http://me@www.test/",
                &["me@www.test"],
                Err(InvalidHost::Character.into()),
            ),
            ("GET", "https://www.test/", &["www.test"], Err(Malformed)),
            ("GET", "/", &[], Err(NoHost)),
            ("GET", "/", &["a", "a"], Err(MultipleHosts)),
            ("GET", "/", &["a b"], Err(InvalidHost::Character.into())),
            ("OPTIONS", "*", &["a"], Ok(("a", "*"))),
            ("GET", "*", &["a"], Err(Malformed)),
            ("CONNECT", "a:80", &["a:80"], Err(InvalidTarget::Method)),
            ("TRACE", "/", &["a"], Err(InvalidTarget::Method)),
        ];
        for (method, uri, hosts, expected) in table {
            let expected = expected.clone().map(|(h, p)| (h.to_owned(), p.to_owned()));
            let actual = target(Version::HTTP_11, method, uri, hosts);
            assert_eq!(actual, expected, "{method} {uri} {hosts:?}");
        }
    }

    #[test]
    fn too_many_headers_are_rejected() {
        let parse_with_headers = |count| {
            let mut request = Request::get("https://www.test/").version(Version::HTTP_2);
            for _ in 1..count {
                request = request.header("x", "y").header(COOKIE, "a=b");
            }
            RequestTarget::parse(&request.body(()).expect("a request"), "https").map(drop)
        };
        assert_eq!(parse_with_headers(MAX_HEADERS), Ok(()));
        assert_eq!(
            parse_with_headers(MAX_HEADERS + 1),
            Err(InvalidTarget::Headers)
        );
    }

    #[test]
    fn the_http_2_host_header_is_optional_but_must_match() {
        let h2 = |hosts: &[&str]| target(Version::HTTP_2, "GET", "https://www.test/", hosts);
        assert_eq!(h2(&[]), Ok(("www.test".to_owned(), "/".to_owned())));
        assert_eq!(h2(&["www.test"]), h2(&[]));
        assert_eq!(h2(&["www.test:443"]), h2(&[]));
        assert_eq!(h2(&["www.test:80"]), Err(InvalidTarget::HostMismatch));
        assert_eq!(h2(&["other.test"]), Err(InvalidTarget::HostMismatch));
    }
}
