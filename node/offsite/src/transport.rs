//! The HTTP client below the S3 client. It sets the timeouts, and turns failures into [`Error`]s,
//! which the S3 client would report only as text.

use std::{error::Error as StdError, io, time::Duration};

use fleet_trust::web_client_config;
use futures::StreamExt as _;
use http::{HeaderMap, Method, StatusCode, header::DATE};
use jiff::{SignedDuration, Timestamp};
use object_store::{
    ClientOptions,
    client::{
        HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpService,
    },
};
use rustls::pki_types::{CertificateDer, pem::PemObject as _};

use crate::Error;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a server may be silent.
const IDLE_TIMEOUT: Duration = Duration::from_secs(30);
/// Completing a multipart upload can take minutes.
const POST_TIMEOUT: Duration = Duration::from_secs(600);
/// An upload that is slower than this has stalled.
const MIN_BYTES_PER_SECOND: u64 = 32 << 10;
/// Amazon S3 refuses a signature whose time is further off.
const MAX_CLOCK_SKEW: SignedDuration = SignedDuration::from_mins(15);
const MAX_ERROR_BYTES: usize = 16 << 10;
const MAX_CA_BYTES: usize = 64 << 10;

#[derive(Clone, Debug)]
pub(crate) struct Transport {
    reads: reqwest::Client,
    /// Has no read timeout, because reqwest counts the time of an upload towards it.
    writes: reqwest::Client,
}

impl Transport {
    /// Trusts the CAs in `ca_pem`, or the system's if it is empty.
    pub(crate) fn new(ca_pem: &str) -> Result<Self, Error> {
        let tls = web_client_config(roots(ca_pem)?).map_err(|e| Error::Tls(e.to_string()))?;
        let builder = || {
            reqwest::Client::builder()
                .tls_backend_preconfigured(tls.clone())
                .user_agent(concat!("fleet/", env!("CARGO_PKG_VERSION")))
                .connect_timeout(CONNECT_TIMEOUT)
                // Requests go only to the endpoint that the operator has named.
                .redirect(reqwest::redirect::Policy::none())
                .no_proxy()
        };
        let failed = |error: reqwest::Error| Error::Tls(error.to_string());
        Ok(Self {
            reads: builder()
                .read_timeout(IDLE_TIMEOUT)
                .build()
                .map_err(failed)?,
            writes: builder().build().map_err(failed)?,
        })
    }

    async fn send(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let limit = match *request.method() {
            Method::POST => POST_TIMEOUT,
            Method::PUT => {
                let bytes = request.body().content_length() as u64;
                IDLE_TIMEOUT + Duration::from_secs(bytes / MIN_BYTES_PER_SECOND)
            }
            _ => return self.reads.call(request).await,
        };
        let exchange = async {
            let (head, body) = self.writes.call(request).await?.into_parts();
            Ok(HttpResponse::from_parts(head, body.bytes().await?.into()))
        };
        let result = tokio::time::timeout(limit, exchange).await;
        result.unwrap_or_else(|elapsed| Err(HttpError::new(HttpErrorKind::Timeout, elapsed)))
    }
}

impl HttpConnector for Transport {
    fn connect(&self, _: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(self.clone()))
    }
}

#[async_trait::async_trait]
impl HttpService for Transport {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let path = request.uri().path().trim_start_matches('/').to_owned();
        let response = self.send(request).await.map_err(|error| {
            let tls = causes(&error).find_map(|cause| cause.downcast_ref::<rustls::Error>());
            match tls.map(ToString::to_string) {
                Some(tls) => HttpError::new(HttpErrorKind::Unknown, Error::Tls(tls)),
                None => error,
            }
        })?;
        if response.status().is_success() {
            return Ok(response);
        }
        let (head, body) = response.into_parts();
        let (mut chunks, mut body) = (body.bytes_stream(), Vec::new());
        while body.len() < MAX_ERROR_BYTES
            && let Some(Ok(chunk)) = chunks.next().await
        {
            body.extend_from_slice(&chunk);
        }
        let body = String::from_utf8_lossy(&body);
        let error = refusal(head.status, &head.headers, &body, path, Timestamp::now());
        // The S3 client repeats a request after an error of the first kind.
        let kind = match error {
            Error::Service(_) => HttpErrorKind::Request,
            _ => HttpErrorKind::Unknown,
        };
        Err(HttpError::new(kind, error))
    }
}

fn roots(ca_pem: &str) -> Result<Vec<CertificateDer<'static>>, Error> {
    if ca_pem.is_empty() {
        return Ok(rustls_native_certs::load_native_certs().certs);
    }
    match CertificateDer::pem_slice_iter(ca_pem.as_bytes()).collect::<Result<Vec<_>, _>>() {
        Ok(roots) if !roots.is_empty() && ca_pem.len() <= MAX_CA_BYTES => Ok(roots),
        _ => Err(Error::invalid(
            "the CA file has no certificate, or is too large",
            "--ca-file takes up to 64 KiB of PEM certificates",
        )),
    }
}

/// Interprets an error response to a request for the object at `path`.
fn refusal(
    status: StatusCode,
    headers: &HeaderMap,
    body: &str,
    path: String,
    now: Timestamp,
) -> Error {
    let header = |name: &str| headers.get(name)?.to_str().ok();
    let field = |name| elements(body, name).next().map(printable);
    let code = field("Code").unwrap_or_default();
    let text = match field("Message") {
        Some(message) => format!("{code}: {message}"),
        None => format!("{status} {code}").trim_end().to_owned(),
    };
    let date = header(DATE.as_str()).and_then(|date| jiff::fmt::rfc2822::parse(date).ok());
    let is_skewed =
        date.is_some_and(|at| now.duration_since(at.timestamp()).abs() > MAX_CLOCK_SKEW);
    let region = field("Region").or_else(|| header("x-amz-bucket-region").map(printable));
    match (code.as_str(), status.as_u16()) {
        ("RequestTimeTooSkewed", _) => Error::Clock,
        // Some services report an old signature as a wrong one.
        (_, 400..=403) if is_skewed => Error::Clock,
        ("InvalidAccessKeyId" | "SignatureDoesNotMatch", _) | (_, 401) => Error::WrongKeys(code),
        ("NoSuchBucket", _) => Error::NoBucket,
        ("AuthorizationHeaderMalformed" | "PermanentRedirect" | "TemporaryRedirect", _) => {
            Error::WrongRegion(region)
        }
        (_, 403) => Error::Denied(text),
        ("NoSuchKey" | "NoSuchUpload", _) => Error::Missing(path),
        (_, 408 | 429 | 500..) => Error::Service(text),
        (_, 400)
            if text.contains("x-amz-checksum") || text.replace('-', "").contains("ContentMD5") =>
        {
            Error::Checksum(text)
        }
        ("", _) => Error::NotS3(text),
        _ => Error::Service(text),
    }
}

/// Returns the content of each element `name`. That suffices for the two flat documents that the
/// S3 client does not parse: errors, and the list of multipart uploads.
pub(crate) fn elements<'a>(xml: &'a str, name: &str) -> impl Iterator<Item = &'a str> + use<'a> {
    let (open, close) = (format!("<{name}>"), format!("</{name}>"));
    let mut rest = xml;
    std::iter::from_fn(move || {
        let content;
        (content, rest) = rest.split_once(&open)?.1.split_once(&close)?;
        Some(content)
    })
}

/// Shortens a server's text, which ends up in events and on terminals.
fn printable(text: &str) -> String {
    text.chars().filter(|c| !c.is_control()).take(200).collect()
}

impl From<object_store::Error> for Error {
    fn from(error: object_store::Error) -> Self {
        explain(&error)
    }
}

/// Returns the [`Error`] that made a call of the S3 client fail.
pub(crate) fn explain(error: &(dyn StdError + 'static)) -> Error {
    if let Some(error) = causes(error).find_map(|cause| cause.downcast_ref::<Error>()) {
        return error.clone();
    }
    let cause = printable(&causes(error).last().unwrap_or(error).to_string());
    match causes(error).find_map(|cause| cause.downcast_ref::<HttpError>()) {
        Some(http) if http.kind() == HttpErrorKind::Timeout => {
            Error::Unreachable("it did not respond in time".to_owned())
        }
        Some(_) => Error::Unreachable(cause),
        None => Error::NotS3(cause),
    }
}

fn causes<'a>(
    error: &'a (dyn StdError + 'static),
) -> impl Iterator<Item = &'a (dyn StdError + 'static)> {
    std::iter::successors(Some(error), |error| {
        // `source` of an `io::Error` skips the error that it wraps.
        match error.downcast_ref::<io::Error>() {
            Some(io) => io.get_ref().map(|inner| inner as _),
            None => (*error).source(),
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn refused(status: u16, date: &str, body: &str) -> Error {
        let headers = HeaderMap::from_iter([(DATE, date.parse().unwrap())]);
        let now = "2027-01-04T12:00:00Z".parse().unwrap();
        refusal(
            status.try_into().unwrap(),
            &headers,
            body,
            String::new(),
            now,
        )
    }

    #[test]
    fn a_wrong_clock_or_region_is_not_blamed_on_the_keys() {
        let (near, far) = (
            "Mon, 04 Jan 2027 12:05:00 GMT",
            "Mon, 04 Jan 2027 13:00:00 GMT",
        );
        let signature = "<Error><Code>SignatureDoesNotMatch</Code></Error>";
        assert!(matches!(refused(403, near, signature), Error::WrongKeys(_)));
        assert_eq!(refused(403, far, signature), Error::Clock);
        assert_eq!(
            refused(403, "", "<Code>RequestTimeTooSkewed</Code>"),
            Error::Clock
        );
        let region = "<Code>AuthorizationHeaderMalformed</Code><Region>eu-west-1</Region>";
        assert_eq!(
            refused(400, near, region),
            Error::WrongRegion(Some("eu-west-1".to_owned()))
        );
        assert!(matches!(refused(404, near, "<html>"), Error::NotS3(_)));
        let lock =
            "<Code>InvalidRequest</Code><Message>Content-MD5 HTTP header is required</Message>";
        assert!(matches!(refused(400, near, lock), Error::Checksum(_)));
        assert!(matches!(refused(503, near, "<html>"), Error::Service(_)));
    }
}
