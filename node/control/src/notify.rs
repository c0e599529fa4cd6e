//! Delivers a notification, or audit records, to one channel. An error never has the URL.

pub(crate) mod mail;
mod post;

use std::sync::Arc;

use fleet_logs::forward::{self, Destination, Origin};
use fleet_model::{
    State, Time,
    rules::notifications::Notification,
    team::audit::Record,
    team::channel::{Channel, Format},
};
use serde_json::{Value, json};

pub(crate) use self::post::{Undelivered, is_given_up};
use self::post::{has_host, post};

/// The limit of a Discord message is 2,000 characters.
const DISCORD_CHARS: usize = 1_900;

pub(crate) async fn send(
    state: &State,
    channel: &Channel,
    it: &Notification,
) -> Result<(), Undelivered> {
    let title = format!("[{}] {}", state.cluster.name, it.title);
    let text = format!("{title}\n{}", it.body);
    let body = match channel.format {
        Format::Email => return Ok(mail::send(state, &channel.target, &title, it).await?),
        Format::Syslog => {
            return syslog(
                state,
                channel,
                "notification",
                [(it.at, payload(state, it))],
            )
            .await;
        }
        Format::Webhook => payload(state, it),
        // Slack writes mentions and links in angle brackets.
        Format::Slack => {
            // Mattermost links a plain `@name`.
            let at = if has_host(channel, &["hooks.slack.com"]) {
                "@"
            } else {
                "@\u{200b}"
            };
            let text = text.replace('@', at);
            json!({"text": text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;"), "mrkdwn": false})
        }
        Format::Discord => {
            let rest = if text.chars().count() > DISCORD_CHARS {
                "\n(shortened)"
            } else {
                ""
            };
            json!({"content": format!("{text:.DISCORD_CHARS$}{rest}"), "allowed_mentions": {"parse": []}})
        }
    };
    post(state, channel, &it.id, &body).await
}

pub(crate) async fn forward_audit(
    state: &State,
    channel: &Channel,
    records: &[Arc<Record>],
) -> Result<(), Undelivered> {
    let (Some(first), Some(last)) = (records.first(), records.last()) else {
        return Ok(());
    };
    let to_json = |it: &Arc<Record>| {
        json!({
            "sequence": it.sequence,
            "log_index": it.index,
            "at": timestamp(it.at),
            "user": &*it.user,
            "credential": it.credential.to_string(),
            "address": it.address,
            "action": it.action,
            "scope": it.scope.to_string(),
            "detail": it.detail,
            "outcome": it.outcome,
        })
    };
    if channel.format == Format::Syslog {
        let lines: Vec<_> = records.iter().map(|it| (it.at, to_json(it))).collect();
        return syslog(state, channel, "audit", lines).await;
    }
    let data = json!({"cluster": state.cluster.name, "records": Vec::from_iter(records.iter().map(to_json))});
    let body = json!({"type": "audit.records", "timestamp": timestamp(last.at), "data": data});
    post(
        state,
        channel,
        // A recovery can use a sequence number again, but not a log index.
        &format!("audit-{}-{}-{}", first.sequence, last.sequence, last.index),
        &body,
    )
    .await
}

fn payload(state: &State, it: &Notification) -> Value {
    json!({
        "type": it.event_type,
        "timestamp": timestamp(it.at),
        "data": {
            "cluster": state.cluster.name,
            "resolved": it.resolved,
            "app": it.scope.app.as_ref().map(ToString::to_string),
            "environment": it.scope.environment.as_ref().map(ToString::to_string),
            "subject": it.subject,
            "title": it.title,
            "text": it.body,
            "problem": it.problem.as_ref().map(|key| {
                json!({"key": key.to_string(), "kind": key.kind, "severity": key.kind().severity().as_str()})
            }),
        },
    })
}

async fn syslog(
    state: &State,
    channel: &Channel,
    kind: &str,
    lines: impl IntoIterator<Item = (Time, Value)>,
) -> Result<(), Undelivered> {
    let record = |(at, value): (Time, Value)| forward::Record {
        time_us: at.0 * 1_000,
        stream: fleet_logs::Stream::Out,
        release: String::new(),
        service: String::new(),
        group: String::new(),
        frontend: String::new(),
        text: value.to_string(),
        cursor: fleet_logs::Cursor::default(),
    };
    let records: Vec<_> = lines.into_iter().map(record).collect();
    let origin = Origin {
        node: state.cluster.name.clone(),
        app: "fleet".to_owned(),
        environment: kind.to_owned(),
    };
    let url = channel.target.clone();
    let created =
        tokio::task::spawn_blocking(move || Destination::new("syslog", &url, "", &[])).await;
    let mut destination = created
        .map_err(|error| error.to_string())?
        .map_err(|error| error.to_string())?;
    Ok(destination.send_once(&origin, &records).await?)
}

fn timestamp(at: Time) -> String {
    jiff::Timestamp::from_millisecond(at.0.cast_signed())
        .unwrap_or_default()
        .to_string()
}
