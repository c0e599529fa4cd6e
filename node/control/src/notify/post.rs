//! Posts a message to a webhook or a chat, and reads the reason for a refusal.

use std::time::Duration;

use base64::{Engine as _, prelude::BASE64_STANDARD};
use fleet_model::{
    Cause, CauseKind, State,
    team::channel::{Channel, Format},
};
use reqwest::{Response, StatusCode};
use ring::hmac;
use serde_json::Value;

use crate::outbound;

/// Only these are trusted to explain a refusal without a secret of the receiver.
const CHAT_HOSTS: [&str; 5] = [
    "hooks.slack.com",
    "discord.com",
    "discordapp.com",
    "ptb.discord.com",
    "canary.discord.com",
];

pub(crate) struct Undelivered {
    pub(crate) reason: Cause,
    /// The server limits the rate, and has asked for this pause.
    pub(crate) retry_after: Option<Duration>,
}

impl From<String> for Undelivered {
    fn from(reason: String) -> Self {
        Self {
            reason: reason.into(),
            retry_after: None,
        }
    }
}

/// Whether the receiver has asked for no more requests. Discord restricts a sender who ignores that.
pub(crate) fn is_given_up(channel: &Channel) -> bool {
    channel
        .failure
        .as_ref()
        .is_some_and(|it| it.kind == CauseKind::ReceiverGone)
}

pub(super) fn has_host(channel: &Channel, hosts: &[&str]) -> bool {
    outbound::parse(&channel.target)
        .is_ok_and(|url| url.host_str().is_some_and(|it| hosts.contains(&it)))
}

pub(super) async fn post(
    state: &State,
    channel: &Channel,
    id: &str,
    body: &Value,
) -> Result<(), Undelivered> {
    let (mut url, body) = (outbound::parse(&channel.target)?, body.to_string());
    // Otherwise Discord returns no error for a message that it has not saved.
    if channel.format == Format::Discord && url.query_pairs().all(|(name, _)| name != "wait") {
        url.query_pairs_mut().append_pair("wait", "true");
    }
    let client = match channel.allows_private {
        true => outbound::client()?.clone(),
        false => outbound::public_client(state, &url).await?,
    };
    let mut request = client.post(url).header("content-type", "application/json");
    if channel.format == Format::Webhook {
        let (id, time) = (
            format!("{}-{id}", state.cluster.id),
            fleet_local::clock::unix_ms() / 1_000,
        );
        request = request
            .header(
                "webhook-signature",
                signature(&channel.secret, &id, time, &body),
            )
            .header("webhook-id", id)
            .header("webhook-timestamp", time);
    }
    let response = request
        .body(body)
        .send()
        .await
        .map_err(outbound::describe)?;
    match response.status().is_success() {
        true => Ok(()),
        false => Err(refusal(channel, response).await),
    }
}

async fn refusal(channel: &Channel, mut response: Response) -> Undelivered {
    let status = response.status();
    let mut reason = Cause::from(format!("the server returned {status}"));
    let pause = outbound::retry_after(response.headers());
    if has_host(channel, &CHAT_HOSTS)
        && let Ok(Some(body)) = response.chunk().await
    {
        let cause = String::from_utf8_lossy(&body).replace(char::is_control, " ");
        reason.detail += &format!(": {:.120}", cause.trim());
    }
    if status == StatusCode::GONE
        || status == StatusCode::NOT_FOUND && channel.format == Format::Discord
    {
        reason.kind = CauseKind::ReceiverGone;
    }
    let retry_after =
        (status == StatusCode::TOO_MANY_REQUESTS).then(|| pause.unwrap_or(Duration::from_secs(5)));
    Undelivered {
        reason,
        retry_after,
    }
}

/// See "Signature scheme" in the specification of Standard Webhooks.
fn signature(secret: &[u8], id: &str, time: u64, body: &str) -> String {
    let key = hmac::Key::new(hmac::HMAC_SHA256, secret);
    format!(
        "v1,{}",
        BASE64_STANDARD.encode(hmac::sign(&key, format!("{id}.{time}.{body}").as_bytes()))
    )
}
