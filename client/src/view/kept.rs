//! Kept volumes and snapshots.

use std::path::PathBuf;

use fleet_proto::v1::{CopyRecord, Instant, KeptData};
use indicatif::HumanBytes;
use serde::Serialize;

use super::{List, enum_name, or_empty, paragraph};
use crate::output::{Table, Time};

/// `kept list`, and a section of `env describe`.
pub(crate) type KeptList = List<KeptView>;

#[derive(Debug, Serialize)]
pub(crate) struct KeptView {
    id: u64,
    #[serde(rename = "type")]
    kind: String,
    name: String,
    app: String,
    environment: String,
    reason: String,
    nodes: Vec<String>,
    size_bytes: Option<u64>,
    since: Time,
    until: Time,
    /// The period of the writes that the snapshot or mirror which has replaced it lacks.
    writes_from: Time,
    writes_until: Time,
    note: String,
}

impl From<&KeptData> for KeptView {
    fn from(kept: &KeptData) -> Self {
        Self {
            id: kept.id,
            kind: enum_name(kept.r#type().as_str_name(), "KEPT_TYPE_").to_lowercase(),
            name: kept.name.clone(),
            app: kept.app.clone(),
            environment: kept.environment.clone(),
            reason: enum_name(kept.reason().as_str_name(), "KEPT_REASON_").to_lowercase(),
            nodes: kept.nodes.clone(),
            size_bytes: kept.size_bytes,
            since: Time(kept.since),
            until: Time(kept.until),
            writes_from: Time(kept.writes_from),
            writes_until: Time(kept.writes_until),
            note: kept.note.clone(),
        }
    }
}

/// `cp --kept` without a destination.
pub(crate) type KeptFiles = List<FileView>;

#[derive(Debug, Serialize)]
pub(crate) struct FileView {
    path: String,
    size_bytes: u64,
    modified: Time,
}

impl From<&(PathBuf, CopyRecord)> for FileView {
    fn from((path, record): &(PathBuf, CopyRecord)) -> Self {
        let seconds = u32::try_from(record.modified_unix_seconds).ok();
        Self {
            path: path.strip_prefix(".").unwrap_or(path).display().to_string(),
            size_bytes: record.size_bytes,
            modified: Time(seconds.map(|it| Instant {
                unix_ms: u64::from(it) * 1000,
            })),
        }
    }
}

impl KeptFiles {
    pub(crate) fn text(&self) -> String {
        Table::plain(&self.0)
            .column("MODIFIED", |it| it.modified.to_the_second())
            .right("SIZE", |it| HumanBytes(it.size_bytes))
            .column("PATH", |it| &it.path)
            .render()
    }
}

impl KeptView {
    fn until(&self) -> String {
        match self.until.0 {
            Some(_) => self.until.to_the_second(),
            None if ["found", "failed_over"].contains(&self.reason.as_str()) => "purged".to_owned(),
            None => "after its node returns".to_owned(),
        }
    }

    fn size(&self) -> String {
        or_empty(self.size_bytes.map(HumanBytes))
    }
}

impl KeptList {
    pub(crate) fn text(&self) -> String {
        let table = Table::plain(&self.0)
            .column("ID", |kept| kept.id)
            .column("APP", |kept| &kept.app)
            .column("ENVIRONMENT", |kept| &kept.environment)
            .column("TYPE", |kept| &kept.kind)
            .column("NAME", |kept| &kept.name)
            .column("REASON", |kept| &kept.reason)
            .column("NODE", |kept| kept.nodes.join(","))
            .column("SIZE", KeptView::size)
            .column("SINCE", |kept| kept.since.to_the_second())
            .column("UNTIL", KeptView::until);
        table.render() + &self.notes()
    }

    /// Returns the section of `env describe`, which is empty without kept volumes.
    pub(super) fn section(&self) -> String {
        let table = Table::ruled(&self.0)
            .column("id", |kept| kept.id)
            .column("name", |kept| &kept.name)
            .column("reason", |kept| &kept.reason)
            .column("node", |kept| kept.nodes.join(", "))
            .column("size", KeptView::size)
            .column("until", KeptView::until);
        table.render_below("\nKept data (fleet kept restore ID):\n") + &self.notes()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    fn notes(&self) -> String {
        let note = |kept: &KeptView| paragraph(&format!("id {}", kept.id), &kept.note);
        self.0.iter().map(note).collect()
    }
}
