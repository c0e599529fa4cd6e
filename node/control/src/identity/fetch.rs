//! Requests JSON from a provider.

use std::net::IpAddr;

use reqwest::{RequestBuilder, Url};
use serde::de::DeserializeOwned;

use crate::outbound;

const MAX_RESPONSE_BYTES: usize = 2 << 20;

/// Accepts HTTPS, and HTTP only within one machine.
pub(crate) fn secure_url(text: &str) -> Result<Url, String> {
    let url = outbound::parse(text)?;
    let host = url.host_str().unwrap_or_default().trim_matches(['[', ']']);
    let is_local = host.rsplit('.').next() == Some("localhost")
        || host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback());
    match url.scheme() == "https" || url.scheme() == "http" && is_local {
        true => Ok(url),
        false => Err(format!("{text} must begin with https://")),
    }
}

pub(super) fn get(url: &str) -> Result<RequestBuilder, String> {
    Ok(outbound::client()?.get(secure_url(url)?))
}

pub(super) async fn json<T: DeserializeOwned>(request: RequestBuilder) -> Result<T, String> {
    let (client, request) = request.header("accept", "application/json").build_split();
    let request = request.map_err(outbound::describe)?;
    let url = request.url().clone();
    let failed = |error| format!("{url}: {}", outbound::describe(error));
    let mut response = client.execute(request).await.map_err(failed)?;
    let mut body = Vec::new();
    while let Some(chunk) = response.chunk().await.map_err(failed)? {
        body.extend_from_slice(&chunk);
        if body.len() > MAX_RESPONSE_BYTES {
            return Err(format!(
                "{url} returned more than {MAX_RESPONSE_BYTES} bytes"
            ));
        }
    }
    let value: serde_json::Value = serde_json::from_slice(&body).unwrap_or_default();
    // GitHub reports the errors of OAuth with the status 200.
    match value["error_description"]
        .as_str()
        .or(value["error"].as_str())
    {
        Some(error) => Err(format!("{url} returned the error: {error:.200}")),
        None if !response.status().is_success() => {
            Err(format!("{url} returned {}", response.status()))
        }
        None => serde_json::from_value(value)
            .map_err(|_| format!("{url} returned an unexpected document")),
    }
}
