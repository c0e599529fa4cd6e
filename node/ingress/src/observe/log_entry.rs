//! One line of the access log, in JSON.
//!
//! The query string is omitted because it can contain tokens. So are all headers except the host
//! and the request id. Values from the client are truncated, so that a line has a bounded length.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use http::header::HOST;
use http::{HeaderValue, Method, Request, Uri, Version};
use serde::Serialize;

use super::access_log::AccessLog;
use super::request_stats::{RequestStats, RequestSummary};
use crate::protocol::error_page;
use crate::protocol::forwarded_headers::Client;

/// The length limit for the host and the method.
const MAX_NAME_BYTES: usize = 256;
const MAX_PATH_BYTES: usize = 1024;

/// The data of a request that is kept until the line is written.
#[derive(Debug)]
pub(super) struct LogEntry {
    log: AccessLog,
    /// The line is written even if the request succeeds.
    sampled: bool,
    time: SystemTime,
    client: IpAddr,
    scheme: &'static str,
    tls: Option<&'static str>,
    method: Method,
    uri: Uri,
    host: Option<HeaderValue>,
    version: Version,
    /// The id that the upstream gets.
    pub(super) request_id: Option<HeaderValue>,
    pub(super) upstream: Option<ChosenUpstream>,
    /// The statistics of the release that serves the host. If no upstream was selected, their
    /// labels supply the app, environment and release of the line.
    pub(super) release: Option<Arc<RequestStats>>,
}

/// The upstream of the last attempt.
#[derive(Debug)]
pub(super) struct ChosenUpstream {
    pub(super) stats: Arc<RequestStats>,
    pub(super) service: String,
    pub(super) id: u64,
}

/// A finished request, as the access log needs it.
#[derive(Clone, Copy, Debug)]
pub(super) struct FinishedRequest {
    pub(super) summary: RequestSummary,
    pub(super) duration: Duration,
    /// "client" or "frontend", or `None` if the response was complete.
    pub(super) aborted_by: Option<&'static str>,
}

/// The serialised form. docs/reference/ingress.md describes each field.
#[derive(Debug, Serialize)]
struct JsonLine<'a> {
    time: String,
    client: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    tls: Option<&'a str>,
    scheme: &'a str,
    protocol: &'a str,
    method: &'a str,
    #[serde(skip_serializing_if = "str::is_empty")]
    host: &'a str,
    path: &'a str,
    /// 0 if there was no response.
    status: u16,
    bytes_received: u64,
    bytes_sent: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    head_ms: Option<f64>,
    duration_ms: f64,
    #[serde(skip_serializing_if = "Option::is_none")]
    app: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    environment: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    release: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    service: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    frontend: Option<u64>,
    retries: u32,
    #[serde(skip_serializing_if = "Option::is_none")]
    request_id: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    reason: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    aborted_by: Option<&'a str>,
}

impl LogEntry {
    pub(super) fn new<B>(
        log: &AccessLog,
        client: &Client,
        tls: Option<&'static str>,
        request: &Request<B>,
    ) -> Self {
        Self {
            sampled: log.sample(),
            log: log.clone(),
            time: SystemTime::now(),
            client: client.address.ip().to_canonical(),
            scheme: client.scheme,
            tls,
            method: request.method().clone(),
            uri: request.uri().clone(),
            host: request.headers().get(HOST).cloned(),
            version: request.version(),
            request_id: None,
            upstream: None,
            release: None,
        }
    }

    /// Writes the line if the request was sampled or has failed.
    pub(super) fn finish(self, finished: &FinishedRequest) {
        let status = finished.summary.status;
        let failed = status == 0 || status >= 500 || finished.aborted_by.is_some();
        if self.sampled || failed {
            self.log.write(self.to_json(finished));
        }
    }

    fn to_json(&self, finished: &FinishedRequest) -> String {
        let authority = self.uri.authority().map(http::uri::Authority::as_str);
        let host = || self.host.as_ref().and_then(|host| host.to_str().ok());
        let upstream = self.upstream.as_ref();
        let stats = upstream
            .map(|upstream| &upstream.stats)
            .or(self.release.as_ref());
        let labels = stats.map(|stats| &stats.labels);
        let summary = &finished.summary;
        let json = JsonLine {
            time: time(self.time),
            client: self.client.to_string(),
            tls: self.tls,
            scheme: self.scheme,
            protocol: protocol(self.version),
            method: truncate(self.method.as_str(), MAX_NAME_BYTES),
            host: truncate(authority.or_else(host).unwrap_or_default(), MAX_NAME_BYTES),
            path: truncate(self.uri.path(), MAX_PATH_BYTES),
            status: summary.status,
            bytes_received: summary.received,
            bytes_sent: summary.sent,
            head_ms: summary.latency.map(millis),
            duration_ms: millis(finished.duration),
            app: labels.map(|labels| labels.app.as_str()),
            environment: labels.map(|labels| labels.environment.as_str()),
            release: labels.map(|labels| labels.release.as_str()),
            service: upstream.map(|upstream| upstream.service.as_str()),
            frontend: upstream.map(|upstream| upstream.id),
            retries: summary.retries,
            request_id: self.request_id.as_ref().and_then(|id| id.to_str().ok()),
            reason: summary
                .reason
                .map(|reason| error_page::REASON_LABELS[reason]),
            aborted_by: finished.aborted_by,
        };
        // Serialising strings and numbers cannot fail.
        let mut line = serde_json::to_string(&json).unwrap_or_default();
        line.push('\n');
        line
    }
}

/// Formats a time as RFC 3339 with milliseconds.
fn time(time: SystemTime) -> String {
    jiff::Timestamp::try_from(time)
        .map(|time| format!("{time:.3}"))
        .unwrap_or_default()
}

/// Returns milliseconds with microsecond precision.
fn millis(duration: Duration) -> f64 {
    duration.as_micros() as f64 / 1000.0
}

fn protocol(version: Version) -> &'static str {
    match version {
        Version::HTTP_10 => "HTTP/1.0",
        Version::HTTP_11 => "HTTP/1.1",
        _ => "HTTP/2",
    }
}

fn truncate(text: &str, max_bytes: usize) -> &str {
    &text[..text.floor_char_boundary(max_bytes)]
}

#[cfg(test)]
mod tests {
    use std::collections::{BTreeMap, BTreeSet};

    use super::*;
    use crate::config::AccessLogMode;
    use crate::observe::ReleaseLabels;

    fn entry(request: &Request<()>) -> LogEntry {
        let (log, _) = AccessLog::queue(AccessLogMode::All);
        let client = Client::new("[::ffff:192.0.2.7]:4000".parse().unwrap(), 443, "https");
        LogEntry::new(&log, &client, Some("TLSv1.3"), request)
    }

    fn finished_request() -> FinishedRequest {
        FinishedRequest {
            summary: RequestSummary {
                status: 200,
                latency: Some(Duration::from_micros(1_250)),
                received: 5,
                sent: 7,
                retries: 1,
                resends: 0,
                reason: Some(0),
            },
            duration: Duration::from_micros(2_000),
            aborted_by: Some("client"),
        }
    }

    fn line_with_all_fields() -> String {
        let mut entry = entry(&Request::get("https://a.test/").body(()).unwrap());
        entry.request_id = Some(HeaderValue::from_static("i1"));
        entry.upstream = Some(ChosenUpstream {
            stats: Arc::new(RequestStats::new(ReleaseLabels::new("shop", "prod", "R1"))),
            service: "www".to_owned(),
            id: 3,
        });
        entry.to_json(&finished_request())
    }

    #[test]
    fn a_line_describes_the_request_without_its_query() {
        let request = Request::get("/pay?token=secret")
            .header(HOST, "a\"b.test")
            .body(())
            .unwrap();
        let mut entry = entry(&request);
        entry.time = SystemTime::UNIX_EPOCH + Duration::from_micros(1_700_000_000_123_456);
        let text = entry.to_json(&finished_request());
        assert!(
            !text.contains("secret") && !text.contains("token"),
            "{text}"
        );
        let line: serde_json::Value = serde_json::from_str(&text).unwrap();
        assert_eq!(line["time"], "2023-11-14T22:13:20.123Z");
        assert_eq!(line["client"], "192.0.2.7");
        assert_eq!(
            (&line["host"], &line["path"]),
            (&"a\"b.test".into(), &"/pay".into())
        );
        assert_eq!(
            (&line["head_ms"], &line["duration_ms"]),
            (&1.25.into(), &2.0.into())
        );
        assert_eq!(line["reason"], error_page::REASON_LABELS[0]);
        assert!(line.get("release").is_none());
    }

    #[test]
    fn long_client_values_are_truncated() {
        let path = format!("/{}", "é".repeat(4_000).replace('é', "%C3%A9"));
        let request = Request::builder()
            .method(&*"M".repeat(5_000))
            .uri(path)
            .header(HOST, "h".repeat(60_000))
            .body(())
            .unwrap();
        let text = entry(&request).to_json(&finished_request());
        assert!(text.len() < 2_500, "{}", text.len());
        assert!(truncate("aé", 2) == "a");
    }

    #[test]
    fn the_fields_match_the_manual() {
        let text = include_str!("../../../../docs/reference/ingress.md");
        let section = text.split("### Access log").nth(1).unwrap();
        let section = section.split("\n##").next().unwrap();
        let rows = section.lines().filter_map(|row| row.strip_prefix("| `"));
        let documented: BTreeSet<_> = rows.filter_map(|row| row.split('`').next()).collect();
        let entry: BTreeMap<String, serde_json::Value> =
            serde_json::from_str(&line_with_all_fields()).unwrap();
        let fields: BTreeSet<_> = entry.keys().map(String::as_str).collect();
        assert_eq!(documented, fields);
    }
}
