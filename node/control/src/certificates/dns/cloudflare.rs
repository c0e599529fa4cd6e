//! Changes a record with version 4 of Cloudflare's API.

use anyhow::{Context as _, Result, anyhow, ensure};
use reqwest::{Method, Url};
use serde_json::{Value, json};

use super::record::{Record, TTL_SECONDS};
use crate::outbound;

pub(super) async fn set(api: &str, token: &[u8], record: &Record, present: bool) -> Result<()> {
    let token = std::str::from_utf8(token)?;
    let url = |path: &str, query: &[(&str, &str)]| {
        Url::parse_with_params(&format!("{api}/{path}"), query)
    };
    let zones = call(
        Method::GET,
        url("zones", &[("name", &record.zone)])?,
        token,
        None,
    )
    .await?;
    let zone = zones[0]["id"]
        .as_str()
        .with_context(|| format!("the token cannot read the zone {}", record.zone))?;
    let path = format!("zones/{zone}/dns_records");
    let all = call(
        Method::GET,
        url(&path, &[("type", "TXT"), ("name", &record.name)])?,
        token,
        None,
    )
    .await?;
    let is_own = |it: &&Value| {
        it["content"]
            .as_str()
            .is_some_and(|it| it.trim_matches('"') == record.value)
    };
    let id = all
        .as_array()
        .into_iter()
        .flatten()
        .find(is_own)
        .and_then(|it| it["id"].as_str());
    let body = json!({"type": "TXT", "name": record.name, "content": format!("\"{}\"", record.value), "ttl": TTL_SECONDS});
    match (id, present) {
        (None, true) => call(Method::POST, url(&path, &[])?, token, Some(body))
            .await
            .map(drop),
        (Some(id), false) => call(
            Method::DELETE,
            url(&format!("{path}/{id}"), &[])?,
            token,
            None,
        )
        .await
        .map(drop),
        _ => Ok(()),
    }
}

async fn call(method: Method, url: Url, token: &str, body: Option<Value>) -> Result<Value> {
    let mut request = outbound::client()
        .map_err(|it| anyhow!(it))?
        .request(method, url)
        .bearer_auth(token);
    if let Some(body) = body {
        request = request
            .header("content-type", "application/json")
            .body(body.to_string());
    }
    let response = request
        .send()
        .await
        .map_err(|it| anyhow!(outbound::describe(it)))?;
    let status = response.status();
    let body: Value = serde_json::from_slice(&response.bytes().await?).unwrap_or_default();
    let error = &body["errors"][0];
    let causes =
        std::iter::once(error).chain(error["error_chain"].as_array().into_iter().flatten());
    let message = Vec::from_iter(causes.filter_map(|it| it["message"].as_str())).join(": ");
    ensure!(
        status.is_success() && body["success"] != false,
        "Cloudflare responded with {status}: {message}"
    );
    Ok(body["result"].clone())
}
