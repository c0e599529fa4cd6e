//! The answers that come from the ingress itself.

use http::header::{ACCEPT, ALLOW, CACHE_CONTROL, CONTENT_TYPE, RETRY_AFTER};
use http::{HeaderMap, HeaderName, HeaderValue, Response, StatusCode};

use super::headers::is_grpc;

/// The methods that pass; others that are not CONNECT or TRACE do too.
const ALLOWED_METHODS: &str = "GET, HEAD, POST, PUT, PATCH, DELETE, OPTIONS";

/// Why there is no answer of a frontend.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Reason<'a> {
    /// The request cannot be one; the sentence says what is wrong.
    BadRequest(&'a str),
    TooManyHeaders,
    /// CONNECT and TRACE.
    Method,
    /// No environment has the host.
    UnknownHost(&'a str),
    /// No table was ever received.
    NoTable,
    /// The client is not among those who are let in.
    Forbidden(&'a str),
    /// More than the environment's limits let through; seconds until it may be let in.
    TooManyRequests(&'a str, u32),
    /// The request's body is longer than its environment allows.
    TooLarge(&'a str),
    Maintenance(&'a str),
    /// Nobody healthy, for as long as the request was held.
    NoHealthyUpstream(&'a str),
    /// The frontend was reached and did not answer in HTTP.
    BadGateway(&'a str),
    Timeout(&'a str),
    /// The client did not send the rest of its request.
    RequestTimeout,
    /// The connection was made for another environment.
    Misdirected(&'a str),
    /// To HTTPS; the caller says where.
    Redirected(&'a str),
}

/// Why there are answers of ours, in the words of metrics and of the access log.
pub(crate) const REASON_LABELS: [&str; 14] = [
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
];

/// Goes with a page, for those who count: why it was made, and for which host if it is known.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct PageInfo {
    /// One of [`NAMES`].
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
            Self::Forbidden(_) => StatusCode::FORBIDDEN,
            Self::TooManyRequests(..) => StatusCode::TOO_MANY_REQUESTS,
            Self::TooLarge(_) => StatusCode::PAYLOAD_TOO_LARGE,
            Self::NoTable | Self::Maintenance(_) | Self::NoHealthyUpstream(_) => {
                StatusCode::SERVICE_UNAVAILABLE
            }
            Self::BadGateway(_) => StatusCode::BAD_GATEWAY,
            Self::Timeout(_) => StatusCode::GATEWAY_TIMEOUT,
            Self::RequestTimeout => StatusCode::REQUEST_TIMEOUT,
            Self::Misdirected(_) => StatusCode::MISDIRECTED_REQUEST,
            Self::Redirected(_) => StatusCode::PERMANENT_REDIRECT,
        }
    }

    /// The code by which clients of gRPC know it. What may be tried again is UNAVAILABLE; the rest
    /// as gRPC maps statuses of HTTP, except that a timeout is one. None for what is said to a
    /// client's HTTP and not to its gRPC: that it should connect otherwise.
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
            Self::Forbidden(_) => PERMISSION_DENIED,
            Self::TooManyRequests(..) | Self::TooLarge(_) => RESOURCE_EXHAUSTED,
            Self::BadRequest(_) | Self::TooManyHeaders => INTERNAL,
            Self::NoTable
            | Self::Maintenance(_)
            | Self::NoHealthyUpstream(_)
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
            Self::TooManyRequests(host, _) => ("too_many", Some(host)),
            Self::TooLarge(host) => ("too_large", Some(host)),
            Self::NoTable => ("no_table", None),
            Self::Maintenance(host) => ("maintenance", Some(host)),
            Self::NoHealthyUpstream(host) => ("nobody_healthy", Some(host)),
            Self::BadGateway(host) => ("bad_gateway", Some(host)),
            Self::Timeout(host) => ("timeout", Some(host)),
            Self::RequestTimeout => ("slow_body", None),
            Self::Misdirected(host) => ("misdirected", Some(host)),
            Self::Redirected(host) => ("redirected", Some(host)),
        };
        let host = host.map(str::to_owned);
        PageInfo { reason, host }
    }

    /// Seconds after which asking again may help.
    fn retry_after(self) -> Option<u32> {
        match self {
            Self::NoTable | Self::NoHealthyUpstream(_) => Some(1),
            Self::Maintenance(_) => Some(60),
            Self::TooManyRequests(_, seconds) => Some(seconds),
            _ => None,
        }
    }

    fn message(self) -> String {
        match self {
            Self::BadRequest(detail) => format!("The request was refused: {detail}."),
            Self::TooManyHeaders => "The request has too many headers.".to_owned(),
            Self::Method => "This method is not served here.".to_owned(),
            Self::UnknownHost(host) => format!("No app is configured for {host}."),
            Self::Forbidden(host) => format!("{host} is not open to your address."),
            Self::TooManyRequests(host, _) => format!("{host} is asked for too much."),
            Self::TooLarge(host) => format!("{host} takes no request as large as this."),
            Self::NoTable => "This ingress has not received its routes yet.".to_owned(),
            Self::Maintenance(host) => format!("{host} is closed for maintenance."),
            Self::NoHealthyUpstream(host) => format!("{host} is temporarily unavailable."),
            Self::BadGateway(host) => format!("The app at {host} did not send a valid response."),
            Self::Timeout(host) => format!("The app at {host} did not respond in time."),
            Self::RequestTimeout => "The rest of the request did not come in time.".to_owned(),
            Self::Misdirected(host) => {
                format!("This connection was made for another host than {host}.")
            }
            Self::Redirected(_) => "This is served over HTTPS.".to_owned(),
        }
    }
}

/// The page: HTML for whoever asks for it, a status of gRPC for who speaks that, else plain text.
/// [`Told`] goes with it.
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
    let html = request_headers.get_all(ACCEPT).iter().any(|accept| {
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
    let (kind, body) = if html {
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
    headers.insert(CONTENT_TYPE, HeaderValue::from_static(kind));
    headers.insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
    if reason == Reason::Method {
        // RFC 9110, 15.5.6 wants it. What a frontend allows is its own business.
        headers.insert(ALLOW, HeaderValue::from_static(ALLOWED_METHODS));
    }
    if let Some(seconds) = reason.retry_after() {
        headers.insert(RETRY_AFTER, HeaderValue::from(seconds));
    }
    response
}

/// A response of gRPC without a message: all of it is in the head.
fn grpc(reason: Reason<'_>, status: HeaderValue) -> Response<String> {
    let mut response = Response::new(String::new());
    let headers = response.headers_mut();
    headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/grpc"));
    headers.insert(GRPC_STATUS, status);
    // Sentences are of printable ASCII, as hosts are; what is not would have to be escaped.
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
    fn a_client_of_grpc_gets_a_status_of_grpc() {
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
                "a.test is not open to your address.",
            ),
            (
                Reason::TooManyRequests("a.test", 2),
                "8",
                "a.test is asked for too much.",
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
    fn every_page_tells_why_it_was_made() {
        let host = "a.test";
        let reasons = [
            Reason::BadRequest("it is none"),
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
        ];
        let info = reasons.map(|reason| {
            let page = page(reason, &HeaderMap::new());
            page.extensions().get::<PageInfo>().unwrap().reason
        });
        assert_eq!(info, REASON_LABELS);
    }

    #[test]
    fn a_page_says_which_host_and_echoes_no_markup() {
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
