//! OTLP over HTTP, in the JSON encoding.

use std::{collections::BTreeMap, time::Duration};

use reqwest::{
    Client, Response, Url,
    header::{CONTENT_TYPE, HeaderMap, HeaderName, HeaderValue, RETRY_AFTER},
    redirect::Policy,
};
use rustls::ClientConfig;
use serde_json::{Value, json};

use super::{InvalidDestination, Origin, Record, SendError};

const MAX_HEADERS: usize = 32;
const MAX_RESPONSE_BYTES: usize = 64 << 10;
const MAX_RETRY_AFTER_SECONDS: u64 = 300;

pub(super) struct Otlp {
    client: Client,
    url: Url,
}

impl Otlp {
    pub(super) fn new(
        mut url: Url,
        tls: ClientConfig,
        headers: &[String],
    ) -> Result<Self, InvalidDestination> {
        if !matches!(url.scheme(), "http" | "https") {
            return Err(InvalidDestination::OtlpUrl);
        }
        if url.path() == "/" {
            url.set_path("/v1/logs");
        }
        if headers.len() > MAX_HEADERS {
            return Err(InvalidDestination::Header);
        }
        let headers: Option<HeaderMap> = headers.iter().map(|text| header(text)).collect();
        let client = Client::builder()
            .user_agent(concat!("fleet/", env!("CARGO_PKG_VERSION")))
            .default_headers(headers.ok_or(InvalidDestination::Header)?)
            .tls_backend_preconfigured(tls)
            // Do not follow redirects: that would send the headers, which may contain secrets, to
            // another server.
            .redirect(Policy::none())
            .no_proxy()
            .build()
            .map_err(|error| InvalidDestination::Client(error.to_string()))?;
        Ok(Self { client, url })
    }

    pub(super) async fn send(&self, origin: &Origin, batch: &[Record]) -> Result<(), SendError> {
        let request = self.client.post(self.url.clone());
        let request = request.header(CONTENT_TYPE, "application/json");
        let response = request.body(body(origin, batch)).send().await;
        let response = response.map_err(|error| SendError::retry(&error))?;
        let reason = format!("the collector returned {}", response.status());
        match response.status().as_u16() {
            200..300 => match rejected_lines(response).await {
                None | Some(0) => Ok(()),
                Some(lines) => {
                    let reason = "the collector rejected some lines".to_owned();
                    Err(SendError::Rejected { reason, lines })
                }
            },
            // The specification allows retries only for these.
            429 | 502..=504 => {
                let after = retry_after(&response).unwrap_or_default();
                Err(SendError::Retry { reason, after })
            }
            _ => {
                let lines = batch.len() as u64;
                Err(SendError::Rejected { reason, lines })
            }
        }
    }
}

fn header(text: &str) -> Option<(HeaderName, HeaderValue)> {
    let (name, value) = text.split_once('=')?;
    let mut value: HeaderValue = value.parse().ok()?;
    value.set_sensitive(true);
    Some((name.parse().ok()?, value))
}

fn retry_after(response: &Response) -> Option<Duration> {
    let text = response.headers().get(RETRY_AFTER)?.to_str().ok()?;
    let seconds = MAX_RETRY_AFTER_SECONDS.min(text.parse().ok()?);
    Some(Duration::from_secs(seconds))
}

async fn rejected_lines(mut response: Response) -> Option<u64> {
    let mut body = Vec::new();
    while body.len() < MAX_RESPONSE_BYTES
        && let Some(chunk) = response.chunk().await.ok()?
    {
        body.extend_from_slice(&chunk);
    }
    let body: Value = serde_json::from_slice(&body).ok()?;
    let count = body.pointer("/partialSuccess/rejectedLogRecords")?;
    count.as_u64().or_else(|| count.as_str()?.parse().ok())
}

fn body(origin: &Origin, batch: &[Record]) -> String {
    let mut by_frontend = BTreeMap::new();
    for record in batch {
        let (_, lines) = by_frontend
            .entry(&record.frontend)
            .or_insert((record, Vec::new()));
        lines.push(json!({
            "timeUnixNano": record.time_us.saturating_mul(1_000).to_string(),
            "body": {"stringValue": record.text},
            "attributes": [attribute("log.iostream", record.stream_name())],
        }));
    }
    let resources = by_frontend.into_values().map(|(first, lines)| {
        let attributes = [
            attribute("service.namespace", &origin.app),
            attribute("service.name", &first.service),
            attribute("service.version", &first.release),
            attribute("service.instance.id", &first.frontend),
            attribute("deployment.environment.name", &origin.environment),
            attribute("host.name", &origin.node),
            attribute("fleet.log.group", &first.group),
        ];
        json!({"resource": {"attributes": attributes}, "scopeLogs": [{"logRecords": lines}]})
    });
    json!({"resourceLogs": resources.collect::<Value>()}).to_string()
}

fn attribute(key: &str, value: &str) -> Value {
    json!({"key": key, "value": {"stringValue": value}})
}
