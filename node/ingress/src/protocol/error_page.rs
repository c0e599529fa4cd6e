//! The error pages that the ingress generates itself.

use http::header::{ACCEPT, ALLOW, CACHE_CONTROL, CONTENT_TYPE, RETRY_AFTER};
use http::{HeaderMap, HeaderName, HeaderValue, Response, StatusCode};

use super::headers::is_grpc;

/// The value of the `Allow` header in the response to CONNECT and TRACE. It lists only the common
/// methods, although the ingress forwards all except those two.
const ALLOWED_METHODS: &str = "GET, HEAD, POST, PUT, PATCH, DELETE, OPTIONS";

/// Why the ingress responds itself. A `&str` is the requested host, except in `BadRequest`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Reason<'a> {
    /// Contains a description of the problem.
    BadRequest(&'a str),
    TooManyHeaders,
    /// CONNECT and TRACE.
    Method,
    /// No environment has the host.
    UnknownHost(&'a str),
    /// No route table has been received yet.
    NoTable,
    /// The client is not in the allowlist.
    Forbidden(&'a str),
    /// The environment requires a sign-in.
    SignIn(&'a str),
    /// The request exceeds a limit of the environment. The number is `Retry-After` in seconds.
    TooManyRequests(&'a str, u32),
    /// The request body exceeds the environment's limit.
    TooLarge(&'a str),
    Maintenance(&'a str),
    /// No upstream became available while the request waited for one.
    NoHealthyUpstream(&'a str),
    Overloaded(&'a str),
    /// The upstream was reached but sent no valid response.
    BadGateway(&'a str),
    Timeout(&'a str),
    /// The client did not send the rest of its request in time.
    RequestTimeout,
    /// The TLS connection was established for another environment.
    Misdirected(&'a str),
    /// A redirect to HTTPS. The caller adds `Location`.
    Redirected(&'a str),
}

/// The values of `reason` in metrics and in the access log.
pub(crate) const REASON_LABELS: [&str; 16] = [
    "bad_request",
    "method",
    "unknown_host",
    "not_admitted",
    "too_many",
    "too_large",
    "no_table",
    "maintenance",
    "nobody_healthy",
    "bad_gateway",
    "timeout",
    "slow_body",
    "misdirected",
    "redirected",
    "sign_in",
    "overloaded",
];

/// A response extension that marks an error page for metrics and the access log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct PageInfo {
    /// One of [`REASON_LABELS`].
    pub(crate) reason: &'static str,
    pub(crate) host: Option<String>,
}

const GRPC_STATUS: HeaderName = HeaderName::from_static("grpc-status");
const GRPC_MESSAGE: HeaderName = HeaderName::from_static("grpc-message");

impl Reason<'_> {
    pub(crate) fn status(self) -> StatusCode {
        match self {
            Self::BadRequest(_) => StatusCode::BAD_REQUEST,
            Self::TooManyHeaders => StatusCode::REQUEST_HEADER_FIELDS_TOO_LARGE,
            Self::Method => StatusCode::METHOD_NOT_ALLOWED,
            Self::UnknownHost(_) => StatusCode::NOT_FOUND,
            Self::Forbidden(_) | Self::SignIn(_) => StatusCode::FORBIDDEN,
            Self::TooManyRequests(..) => StatusCode::TOO_MANY_REQUESTS,
            Self::TooLarge(_) => StatusCode::PAYLOAD_TOO_LARGE,
            Self::NoTable
            | Self::Maintenance(_)
            | Self::NoHealthyUpstream(_)
            | Self::Overloaded(_) => StatusCode::SERVICE_UNAVAILABLE,
            Self::BadGateway(_) => StatusCode::BAD_GATEWAY,
            Self::Timeout(_) => StatusCode::GATEWAY_TIMEOUT,
            Self::RequestTimeout => StatusCode::REQUEST_TIMEOUT,
            Self::Misdirected(_) => StatusCode::MISDIRECTED_REQUEST,
            Self::Redirected(_) => StatusCode::PERMANENT_REDIRECT,
        }
    }

    /// Returns the gRPC status. An unavailable or failing upstream is UNAVAILABLE, an exceeded
    /// limit is RESOURCE_EXHAUSTED, and timeouts are DEADLINE_EXCEEDED. The rest is based on gRPC's
    /// mapping of HTTP statuses. Returns `None` for responses that concern the HTTP connection
    /// rather than the call.
    fn grpc_status(self) -> Option<HeaderValue> {
        const DEADLINE_EXCEEDED: &str = "4";
        const PERMISSION_DENIED: &str = "7";
        const RESOURCE_EXHAUSTED: &str = "8";
        const UNIMPLEMENTED: &str = "12";
        const INTERNAL: &str = "13";
        const UNAVAILABLE: &str = "14";
        let status = match self {
            Self::Timeout(_) | Self::RequestTimeout => DEADLINE_EXCEEDED,
            Self::UnknownHost(_) | Self::Method => UNIMPLEMENTED,
            Self::Forbidden(_) | Self::SignIn(_) => PERMISSION_DENIED,
            Self::TooManyRequests(..) | Self::TooLarge(_) => RESOURCE_EXHAUSTED,
            Self::BadRequest(_) | Self::TooManyHeaders => INTERNAL,
            Self::NoTable
            | Self::Maintenance(_)
            | Self::NoHealthyUpstream(_)
            | Self::Overloaded(_)
            | Self::BadGateway(_) => UNAVAILABLE,
            Self::Misdirected(_) | Self::Redirected(_) => return None,
        };
        Some(HeaderValue::from_static(status))
    }

    fn info(self) -> PageInfo {
        let (reason, host) = match self {
            Self::BadRequest(_) | Self::TooManyHeaders => ("bad_request", None),
            Self::Method => ("method", None),
            Self::UnknownHost(host) => ("unknown_host", Some(host)),
            Self::Forbidden(host) => ("not_admitted", Some(host)),
            Self::SignIn(host) => ("sign_in", Some(host)),
            Self::TooManyRequests(host, _) => ("too_many", Some(host)),
            Self::TooLarge(host) => ("too_large", Some(host)),
            Self::NoTable => ("no_table", None),
            Self::Maintenance(host) => ("maintenance", Some(host)),
            Self::NoHealthyUpstream(host) => ("nobody_healthy", Some(host)),
            Self::Overloaded(host) => ("overloaded", Some(host)),
            Self::BadGateway(host) => ("bad_gateway", Some(host)),
            Self::Timeout(host) => ("timeout", Some(host)),
            Self::RequestTimeout => ("slow_body", None),
            Self::Misdirected(host) => ("misdirected", Some(host)),
            Self::Redirected(host) => ("redirected", Some(host)),
        };
        let host = host.map(str::to_owned);
        PageInfo { reason, host }
    }

    /// Returns the seconds after which a retry may succeed.
    fn retry_after(self) -> Option<u32> {
        match self {
            Self::NoTable | Self::NoHealthyUpstream(_) => Some(1),
            Self::Overloaded(_) => Some(5),
            Self::Maintenance(_) => Some(60),
            Self::TooManyRequests(_, seconds) => Some(seconds),
            _ => None,
        }
    }

    fn message(self) -> String {
        match self {
            Self::BadRequest(detail) => format!("The request was rejected: {detail}."),
            Self::TooManyHeaders => "The request has too many headers.".to_owned(),
            Self::Method => "This method is not supported.".to_owned(),
            Self::UnknownHost(host) => format!("No app is configured for {host}."),
            Self::SignIn(host) => {
                format!("{host} requires a sign-in, or a current link of fleet preview share.")
            }
            Self::Forbidden(host) => format!("{host} is not available from your address."),
            Self::TooManyRequests(host, _) => format!("{host} is receiving too many requests."),
            Self::TooLarge(host) => format!("The request body is too large for {host}."),
            Self::NoTable => "This ingress has not received its routes yet.".to_owned(),
            Self::Maintenance(host) => format!("{host} is down for maintenance."),
            Self::NoHealthyUpstream(host) => format!("{host} is temporarily unavailable."),
            Self::Overloaded(host) => format!("{host} is overloaded. Try again in a moment."),
            Self::BadGateway(host) => format!("The app at {host} did not send a valid response."),
            Self::Timeout(host) => format!("The app at {host} did not respond in time."),
            Self::RequestTimeout => "The request body did not arrive in time.".to_owned(),
            Self::Misdirected(host) => {
                format!("This connection cannot be used for {host}.")
            }
            Self::Redirected(_) => "This site requires HTTPS.".to_owned(),
        }
    }
}

/// Builds an error page with a [`PageInfo`] extension. It is a gRPC status for gRPC requests, HTML
/// if the client accepts that, and plain text otherwise.
pub(crate) fn page(reason: Reason<'_>, request_headers: &HeaderMap) -> Response<String> {
    let mut page = render(reason, request_headers);
    page.extensions_mut().insert(reason.info());
    page
}

fn render(reason: Reason<'_>, request_headers: &HeaderMap) -> Response<String> {
    if is_grpc(request_headers)
        && let Some(status) = reason.grpc_status()
    {
        return grpc(reason, status);
    }
    let accepts_html = request_headers.get_all(ACCEPT).iter().any(|accept| {
        accept
            .to_str()
            .is_ok_and(|accept| accept.contains("text/html"))
    });
    let status = reason.status();
    let title = format!(
        "{} {}",
        status.as_str(),
        status.canonical_reason().unwrap_or_default()
    );
    let message = reason.message();
    let (content_type, body) = if accepts_html {
        let (title, message) = (escape(&title), escape(&message));
        let body = format!(
            "<!doctype html>\n<html lang=\"en\"><head><meta charset=\"utf-8\">\
             <title>{title}</title></head>\n<body><h1>{title}</h1><p>{message}</p></body></html>\n"
        );
        ("text/html; charset=utf-8", body)
    } else {
        ("text/plain; charset=utf-8", format!("{title}\n{message}\n"))
    };
    let mut response = Response::new(body);
    *response.status_mut() = status;
    let headers = response.headers_mut();
    headers.insert(CONTENT_TYPE, HeaderValue::from_static(content_type));
    headers.insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
    if reason == Reason::Method {
        // Required by RFC 9110, 15.5.6. The upstream may allow fewer methods.
        headers.insert(ALLOW, HeaderValue::from_static(ALLOWED_METHODS));
    }
    if let Some(seconds) = reason.retry_after() {
        headers.insert(RETRY_AFTER, HeaderValue::from(seconds));
    }
    response
}

/// Builds a trailers-only gRPC response.
fn grpc(reason: Reason<'_>, status: HeaderValue) -> Response<String> {
    let mut response = Response::new(String::new());
    let headers = response.headers_mut();
    headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/grpc"));
    headers.insert(GRPC_STATUS, status);
    // Messages and hosts are printable ASCII, so only `%` needs escaping.
    if let Ok(message) = HeaderValue::try_from(reason.message().replace('%', "%25")) {
        headers.insert(GRPC_MESSAGE, message);
    }
    response
}

fn escape(text: &str) -> String {
    let mut escaped = String::with_capacity(text.len());
    for c in text.chars() {
        match c {
            '&' => escaped.push_str("&amp;"),
            '<' => escaped.push_str("&lt;"),
            '>' => escaped.push_str("&gt;"),
            '"' => escaped.push_str("&quot;"),
            '\'' => escaped.push_str("&#39;"),
            c if c.is_control() => escaped.push('\u{fffd}'),
            c => escaped.push(c),
        }
    }
    escaped
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_grpc_client_gets_a_grpc_status() {
        let mut request_headers = HeaderMap::new();
        request_headers.insert(
            CONTENT_TYPE,
            HeaderValue::from_static("application/grpc+proto"),
        );
        let table = [
            (
                Reason::NoHealthyUpstream("api.test"),
                "14",
                "api.test is temporarily unavailable.",
            ),
            (
                Reason::UnknownHost("a.test"),
                "12",
                "No app is configured for a.test.",
            ),
            (
                Reason::Timeout("a.test"),
                "4",
                "The app at a.test did not respond in time.",
            ),
            (
                Reason::Forbidden("a.test"),
                "7",
                "a.test is not available from your address.",
            ),
            (
                Reason::TooManyRequests("a.test", 2),
                "8",
                "a.test is receiving too many requests.",
            ),
        ];
        for (reason, status, message) in table {
            let response = page(reason, &request_headers);
            assert_eq!(response.status(), 200, "{reason:?}");
            let headers = response.headers();
            assert_eq!(headers[CONTENT_TYPE], "application/grpc");
            assert_eq!(
                (&headers[GRPC_STATUS], &headers[GRPC_MESSAGE]),
                (
                    &HeaderValue::from_static(status),
                    &HeaderValue::from_static(message),
                )
            );
            assert!(response.body().is_empty());
        }
    }

    #[test]
    fn every_page_carries_its_reason_label() {
        let host = "a.test";
        let reasons = [
            Reason::BadRequest("it is invalid"),
            Reason::Method,
            Reason::UnknownHost(host),
            Reason::Forbidden(host),
            Reason::TooManyRequests(host, 1),
            Reason::TooLarge(host),
            Reason::NoTable,
            Reason::Maintenance(host),
            Reason::NoHealthyUpstream(host),
            Reason::BadGateway(host),
            Reason::Timeout(host),
            Reason::RequestTimeout,
            Reason::Misdirected(host),
            Reason::Redirected(host),
            Reason::SignIn(host),
            Reason::Overloaded(host),
        ];
        let info = reasons.map(|reason| {
            let page = page(reason, &HeaderMap::new());
            page.extensions().get::<PageInfo>().unwrap().reason
        });
        assert_eq!(info, REASON_LABELS);
    }

    #[test]
    fn a_page_names_the_host_and_escapes_markup() {
        let mut request_headers = HeaderMap::new();
        request_headers.insert(ACCEPT, HeaderValue::from_static("text/html,*/*"));
        let response = page(Reason::UnknownHost("<script>'&"), &request_headers);
        assert_eq!(response.status(), 404);
        assert!(
            response.body().contains("&lt;script&gt;&#39;&amp;"),
            "{}",
            response.body()
        );
        assert!(!response.body().contains("<script>"));

        let plain = page(Reason::NoHealthyUpstream("www.test"), &HeaderMap::new());
        assert_eq!(plain.headers()[RETRY_AFTER], "1");
        let expected = "503 Service Unavailable\nwww.test is temporarily unavailable.\n";
        assert_eq!(plain.body(), expected);
    }
}
