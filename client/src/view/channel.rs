//! The channels of notifications.

use fleet_proto::v1::NotificationChannel;
use serde::Serialize;

use super::List;
use crate::output::Table;

#[derive(Debug, Serialize)]
pub(crate) struct ChannelView {
    id: String,
    format: String,
    target: String,
    scope: String,
    types: Vec<String>,
    failure: Option<String>,
}

impl From<&NotificationChannel> for ChannelView {
    fn from(channel: &NotificationChannel) -> Self {
        let NotificationChannel {
            id,
            format,
            target,
            scope,
            types,
            failure,
        } = channel.clone();
        Self {
            id,
            format,
            target,
            scope,
            types,
            failure: Some(failure).filter(|it| !it.is_empty()),
        }
    }
}

pub(crate) type ChannelList = List<ChannelView>;

impl ChannelList {
    pub(crate) fn text(&self) -> String {
        Table::ruled(&self.0)
            .column("id", |it| &it.id)
            .column("format", |it| &it.format)
            .column("target", |it| &it.target)
            .column("scope", |it| &it.scope)
            .column("types", |it| it.types.join(","))
            .column("status", |it| it.failure.as_deref().unwrap_or("ok"))
            .render()
    }
}
