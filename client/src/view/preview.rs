//! `preview list`.

use fleet_proto::v1::Preview;
use serde::Serialize;

use super::{List, overview::or_dash};
use crate::output::{Table, Time};

pub(crate) type PreviewList = List<PreviewView>;

#[derive(Debug, Serialize)]
pub(crate) struct PreviewView {
    name: String,
    status: String,
    reason: String,
    url: String,
    expires: Time,
    pull_request: String,
    title: String,
    commit: String,
}

impl From<&Preview> for PreviewView {
    fn from(preview: &Preview) -> Self {
        let Preview {
            environment: name,
            status,
            reason,
            url,
            expires,
            pull_request,
            title,
            commit,
        } = preview.clone();
        Self {
            name,
            status,
            reason,
            url,
            expires: Time(expires),
            pull_request,
            title,
            commit,
        }
    }
}

impl PreviewList {
    pub(crate) fn text(&self) -> String {
        Table::plain(&self.0)
            .column("NAME", |it| &it.name)
            .column("STATUS", |it| &it.status)
            .column("COMMIT", |it| format!("{:.7}", or_dash(&it.commit)))
            .column("URL", |it| or_dash(&it.url))
            .column("EXPIRES", |it| or_dash(&it.expires.to_the_second()))
            .column("TITLE", |it| &it.title)
            .render()
    }
}
