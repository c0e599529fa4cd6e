//! The HTTP client for ACME: HTTP/1.1 over TLS with one connection per request. A certificate needs
//! only about a dozen requests in three months. In messages, "the authority" is the certificate
//! authority that runs the ACME server.

use std::{
    future::Future,
    pin::Pin,
    sync::{Arc, Mutex, PoisonError},
    time::{Duration, SystemTime},
};

use bytes::Bytes;
use fleet_model::{Time, time::Millis};
use fleet_trust::WebConnector;
use http::{
    HeaderMap, HeaderValue, Request, Response, StatusCode, Uri,
    header::{HOST, RETRY_AFTER, USER_AGENT},
    uri::PathAndQuery,
};
use http_body_util::{BodyExt as _, Full, Limited};
use hyper::client::conn::http1;
use hyper_util::rt::TokioIo;
use instant_acme::{BodyWrapper, BytesResponse, Error, HttpClient, Problem};
use serde::de::DeserializeOwned;

use crate::auth::authority::to_model_time;

/// The time limit of one request, including connecting and the response.
const TIMEOUT: Duration = Duration::from_secs(30);

/// The size limit of a response, far above that of a long certificate chain.
const MAX_RESPONSE_BYTES: usize = 1 << 20;

/// A client of one ACME server.
#[derive(Clone, Debug)]
pub(super) struct Http {
    connector: WebConnector,
    retry_after: RetryAfter,
}

/// The time at which the `Retry-After` of the last request's response ends, if it had one.
#[derive(Clone, Debug, Default)]
pub(super) struct RetryAfter(Arc<Mutex<Option<Time>>>);

impl Http {
    pub(super) fn new(connector: WebConnector, retry_after: RetryAfter) -> Self {
        Self {
            connector,
            retry_after,
        }
    }

    /// An unauthenticated GET.
    pub(super) async fn get_json<T: DeserializeOwned>(&self, url: &str) -> Result<T, Error> {
        // RFC 8555, 6.1 requires a user agent.
        let agent = concat!("fleet/", env!("CARGO_PKG_VERSION"));
        let request = Request::get(url).header(USER_AGENT, agent);
        let response = self.send(request.body(BodyWrapper::default())?).await?;
        match response.status() {
            StatusCode::OK => Ok(serde_json::from_slice(response.body())?),
            status => Err(Error::Other(
                format!("the ACME server returned {status}").into(),
            )),
        }
    }

    /// Sends a request. A 429 or 5xx status becomes an error here, because instant-acme loses the
    /// status of a response without a problem document.
    async fn send(&self, request: Request<BodyWrapper<Bytes>>) -> Result<Response<Bytes>, Error> {
        let failed = |error: HttpError| Error::Other(Box::new(error));
        self.retry_after
            .update(&HeaderMap::new(), SystemTime::now());
        let response =
            tokio::time::timeout(TIMEOUT, send_request_once(&self.connector, request)).await;
        let response = response
            .unwrap_or(Err(HttpError::Timeout))
            .map_err(failed)?;
        self.retry_after
            .update(response.headers(), SystemTime::now());
        let status = response.status();
        if status.is_server_error() || status == StatusCode::TOO_MANY_REQUESTS {
            let problem =
                serde_json::from_slice(response.body()).map(|problem| format_problem(&problem));
            let text = problem.unwrap_or_else(|_| format!("the ACME server returned {status}"));
            return Err(failed(HttpError::Unavailable(text)));
        }
        Ok(response)
    }
}

impl RetryAfter {
    pub(super) fn until(&self) -> Option<Time> {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the time until the next request is allowed.
    pub(super) fn remaining(&self) -> Millis {
        remaining(self.until())
    }

    fn update(&self, headers: &HeaderMap, now: SystemTime) {
        let until = headers.get(RETRY_AFTER);
        let until = until.and_then(|value| parse_retry_after(value.to_str().ok()?, now));
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = until;
    }
}

/// Returns the time until a `Retry-After` ends, by the wall clock.
pub(super) fn remaining(until: Option<Time>) -> Millis {
    until
        .unwrap_or_default()
        .since(to_model_time(SystemTime::now()))
}

/// Parses a `Retry-After`, which is a number of seconds or a date (RFC 9110, 10.2.3).
fn parse_retry_after(value: &str, now: SystemTime) -> Option<Time> {
    if let Ok(seconds) = value.trim().parse() {
        return Some(to_model_time(now).plus(Millis::seconds(seconds)));
    }
    let date = jiff::fmt::rfc2822::parse(value.trim()).ok()?;
    let millis = u64::try_from(date.timestamp().as_millisecond()).ok()?;
    Some(Time(millis))
}

impl HttpClient for Http {
    fn request(
        &self,
        request: Request<BodyWrapper<Bytes>>,
    ) -> Pin<Box<dyn Future<Output = Result<BytesResponse, Error>> + Send>> {
        let this = self.clone();
        Box::pin(async move { Ok(this.send(request).await?.map(Full::new).into()) })
    }
}

#[derive(Debug, thiserror::Error)]
enum HttpError {
    #[error("the URL of the ACME server is not a valid https URL")]
    Address,
    #[error("the authority cannot be reached from the leader")]
    Connect(#[source] std::io::Error),
    #[error("the authority did not answer in {} s", TIMEOUT.as_secs())]
    Timeout,
    #[error("{0}")]
    Unavailable(String),
    #[error("the authority did not send a valid response")]
    InvalidResponse(#[source] Box<dyn std::error::Error + Send + Sync>),
}

/// Returns whether a later attempt can succeed: after no response or an invalid one, after 429 or
/// 5xx, or while an order is still being processed.
pub(super) fn is_temporary(error: &Error) -> bool {
    let Error::Other(cause) = error else {
        return matches!(error, Error::Timeout(_));
    };
    let cause = cause.downcast_ref::<HttpError>();
    cause.is_some_and(|cause| !matches!(cause, HttpError::Address))
}

async fn send_request_once(
    connector: &WebConnector,
    request: Request<BodyWrapper<Bytes>>,
) -> Result<Response<Bytes>, HttpError> {
    let (mut parts, body) = request.into_parts();
    let (host, port) = host_and_port(&parts.uri).ok_or(HttpError::Address)?;
    let authority = parts.uri.authority().ok_or(HttpError::Address)?;
    let host_header = HeaderValue::try_from(authority.as_str()).map_err(|_| HttpError::Address)?;
    parts.headers.insert(HOST, host_header);
    // HTTP/1.1 sends only the path in the request line.
    let path = parts.uri.path_and_query().cloned();
    parts.uri = path
        .unwrap_or_else(|| PathAndQuery::from_static("/"))
        .into();

    let stream = connector.connect(&host, port).await;
    let stream = TokioIo::new(stream.map_err(HttpError::Connect)?);
    let invalid = |error: hyper::Error| HttpError::InvalidResponse(Box::new(error));
    let (mut sender, connection) = http1::handshake(stream).await.map_err(invalid)?;
    let exchange = async {
        let response = sender.send_request(Request::from_parts(parts, body)).await;
        let (head, body) = response.map_err(invalid)?.into_parts();
        let body = Limited::new(body, MAX_RESPONSE_BYTES).collect().await;
        let body = body.map_err(HttpError::InvalidResponse)?.to_bytes();
        Ok(Response::from_parts(head, body))
    };
    tokio::pin!(exchange);
    let mut connection_task = std::pin::pin!(connection);
    let mut closed = false;
    loop {
        tokio::select! {
            response = &mut exchange => return response,
            // `exchange` reports any error of the connection.
            _ = &mut connection_task, if !closed => closed = true,
        }
    }
}

/// Returns the host and port of an `https` URI.
fn host_and_port(uri: &Uri) -> Option<(String, u16)> {
    let secure = uri.scheme_str() == Some("https");
    // A URI has brackets around an IPv6 address.
    let host = uri.host().filter(|_| secure)?;
    let host = host.trim_start_matches('[').trim_end_matches(']');
    Some((host.to_owned(), uri.port_u16().unwrap_or(443)))
}

/// Formats a problem document: the last part of its type, and its details.
pub(super) fn format_problem(problem: &Problem) -> String {
    let kind = problem.r#type.as_deref().unwrap_or_default();
    let kind = kind.rsplit(':').next().unwrap_or_default();
    let main_detail = problem.detail.as_deref().into_iter();
    let parts = problem.subproblems.iter();
    let details: Vec<&str> = main_detail
        .chain(parts.filter_map(|part| part.detail.as_deref()))
        .collect();
    match (kind, details.join("; ")) {
        ("", details) if details.is_empty() => "the authority gave no reason".to_owned(),
        ("", details) => details,
        (kind, details) if details.is_empty() => kind.to_owned(),
        (kind, details) => format!("{kind}: {details}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn retry_after_is_parsed_as_seconds_or_as_a_date() {
        let now = SystemTime::UNIX_EPOCH + Duration::from_secs(1_000_000);
        let table = [
            ("120", Some(Time(1_000_120_000))),
            (
                "Wed, 21 Oct 2015 07:28:00 GMT",
                Some(Time(1_445_412_480_000)),
            ),
            ("soon", None),
            ("-1", None),
        ];
        for (value, expected) in table {
            assert_eq!(parse_retry_after(value, now), expected, "{value}");
        }
        let retry_after = RetryAfter::default();
        let mut headers = HeaderMap::new();
        headers.insert(RETRY_AFTER, HeaderValue::from_static("5"));
        retry_after.update(&headers, now);
        assert_eq!(retry_after.until(), Some(Time(1_000_005_000)));
        retry_after.update(&HeaderMap::new(), now);
        assert_eq!(retry_after.until(), None);
    }

    #[test]
    fn only_https_urls_are_accepted() {
        let server = |uri: &'static str| host_and_port(&Uri::from_static(uri));
        assert_eq!(server("http://ca.test/dir"), None);
        assert_eq!(
            server("https://ca.test/dir"),
            Some(("ca.test".to_owned(), 443))
        );
        assert_eq!(
            server("https://[::1]:14000/dir"),
            Some(("::1".to_owned(), 14_000))
        );
    }
}
