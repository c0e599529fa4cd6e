//! Connects instant-acme to reqwest, and keeps what it drops: the status of an error, and
//! `Retry-After`. In messages, "the authority" is the certificate authority that runs the ACME server.

use std::{
    future::Future,
    pin::Pin,
    sync::{Arc, Mutex, PoisonError},
    time::{Duration, SystemTime},
};

use bytes::Bytes;
use fleet_model::{Time, time::Millis};
use http::{HeaderMap, Request, Response, StatusCode, header::RETRY_AFTER};
use http_body_util::{BodyExt as _, Full, Limited};
use instant_acme::{BodyWrapper, BytesResponse, Error, HttpClient, Problem};
use serde::de::DeserializeOwned;

use crate::{auth::authority::to_model_time, outbound};

/// The time limit of one request, including connecting and the response.
const TIMEOUT: Duration = Duration::from_secs(30);

/// The size limit of a response, far above that of a long certificate chain.
const MAX_RESPONSE_BYTES: usize = 1 << 20;

/// A client of one ACME server.
#[derive(Clone, Debug)]
pub(super) struct Http {
    client: reqwest::Client,
    retry_after: RetryAfter,
}

/// The time at which the `Retry-After` of the last request's response ends, if it had one.
#[derive(Clone, Debug, Default)]
pub(super) struct RetryAfter(Arc<Mutex<Option<Time>>>);

impl Http {
    pub(super) fn new(tls: rustls::ClientConfig, retry_after: RetryAfter) -> reqwest::Result<Self> {
        let builder = outbound::builder_with(tls).https_only(true);
        // The time for connecting is divided among the addresses of the server. A POST is not repeated
        // if the server has closed an idle connection, so none is kept.
        let builder = builder.timeout(TIMEOUT).connect_timeout(TIMEOUT / 2);
        Ok(Self {
            client: builder.pool_max_idle_per_host(0).build()?,
            retry_after,
        })
    }

    /// An unauthenticated GET.
    pub(super) async fn get_json<T: DeserializeOwned>(&self, url: &str) -> Result<T, Error> {
        let request = Request::get(url).body(BodyWrapper::default())?;
        let response = self.send(request).await?;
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
        let response = self.exchange(request).await.map_err(failed)?;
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

    async fn exchange(
        &self,
        request: Request<BodyWrapper<Bytes>>,
    ) -> Result<Response<Bytes>, HttpError> {
        let request = request.map(reqwest::Body::wrap).try_into()?;
        let (head, body) = Response::from(self.client.execute(request).await?).into_parts();
        let body = Limited::new(body, MAX_RESPONSE_BYTES).collect().await;
        let body = body.map_err(HttpError::InvalidResponse)?.to_bytes();
        Ok(Response::from_parts(head, body))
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
    #[error("the authority cannot be reached from the leader: {0}")]
    Connect(String),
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

impl From<reqwest::Error> for HttpError {
    fn from(error: reqwest::Error) -> Self {
        match error {
            it if it.is_builder() => Self::Address,
            it if it.is_connect() => Self::Connect(outbound::describe(it)),
            it if it.is_timeout() => Self::Timeout,
            it => Self::InvalidResponse(it.into()),
        }
    }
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
        headers.insert(RETRY_AFTER, http::HeaderValue::from_static("5"));
        retry_after.update(&headers, now);
        assert_eq!(retry_after.until(), Some(Time(1_000_005_000)));
        retry_after.update(&HeaderMap::new(), now);
        assert_eq!(retry_after.until(), None);
    }

    #[tokio::test]
    async fn only_https_urls_are_accepted_and_a_refused_connection_is_temporary() {
        let tls = fleet_trust::web_client_config([]).expect("a configuration");
        let http = Http::new(tls, RetryAfter::default()).expect("a client");
        // It reserves a port, and does not listen.
        let socket = tokio::net::TcpSocket::new_v4().expect("a socket");
        socket.bind(([127, 0, 0, 1], 0).into()).expect("a port");
        let address = socket.local_addr().expect("an address");
        for (scheme, words, temporary) in [
            ("http", "not a valid https URL", false),
            (
                "https",
                "cannot be reached from the leader: Connection refused",
                true,
            ),
        ] {
            let result = http.get_json::<()>(&format!("{scheme}://{address}/")).await;
            let error = result.expect_err("no server");
            assert!(error.to_string().contains(words), "{error}");
            assert_eq!(is_temporary(&error), temporary);
        }
    }
}
