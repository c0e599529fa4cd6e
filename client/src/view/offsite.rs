//! The bucket for off-site backups, and the backups in it.

use fleet_proto::v1::{BackupSummary, BucketBackup, GetBucketResponse};
use indicatif::HumanBytes;
use serde::Serialize;

use super::{CoverageView, List, bullets_below, non_empty};
use crate::output::{Block, Table, Time};

/// `cluster backup bucket`.
#[derive(Debug, Serialize)]
pub(crate) struct BucketView {
    /// `None` while off-site backups are off.
    url: Option<String>,
    endpoint: Option<String>,
    region: Option<String>,
    host_style: bool,
    private_ca: bool,
    access_key_id: Option<String>,
    keep_days: u32,
    recovery_key_id: Option<String>,
    last: Option<BucketBackupRow>,
    next: Time,
    problem: Option<String>,
    notes: Vec<String>,
}

impl From<&GetBucketResponse> for BucketView {
    fn from(response: &GetBucketResponse) -> Self {
        let location = response.location.clone().unwrap_or_default();
        Self {
            url: non_empty(&location.url),
            endpoint: non_empty(&location.endpoint),
            region: non_empty(&location.region),
            host_style: location.host_style,
            private_ca: !location.ca_pem.is_empty(),
            access_key_id: non_empty(&response.access_key_id),
            keep_days: response.keep_days,
            recovery_key_id: non_empty(&response.recovery_key_id),
            last: response.last.as_ref().map(Into::into),
            next: Time(response.next),
            problem: non_empty(&response.problem),
            notes: response.notes.clone(),
        }
    }
}

impl BucketView {
    pub(crate) fn text(&self) -> String {
        let Some(url) = &self.url else {
            return "Off-site backups are off. Set them up: fleet cluster backup bucket s3://BUCKET/PREFIX\n".to_owned();
        };
        let text = |value: &Option<String>| value.clone().unwrap_or_default();
        let mut block = Block::default();
        block.row("bucket", url);
        block.row("endpoint", self.endpoint.as_deref().unwrap_or("Amazon S3"));
        block.optional_row("region", text(&self.region));
        block.optional_row("requests", if self.host_style { "host style" } else { "" });
        block.optional_row("CA", if self.private_ca { "private" } else { "" });
        block.row("access key id", text(&self.access_key_id));
        block.optional_row("recovery key id", text(&self.recovery_key_id));
        block.row(
            "kept",
            format!("hourly for a day, daily for {} days", self.keep_days),
        );
        match &self.last {
            Some(last) => block.row(
                "last backup",
                format!("{}, {}", last.taken, HumanBytes(last.bytes)),
            ),
            None => block.row("last backup", "none"),
        }
        match self.next.0 {
            Some(_) => block.row("next", self.next),
            None => block.row("next", "after fleet cluster resume"),
        }
        block.optional_row("problem", text(&self.problem));
        block.render()
    }
}

/// `cluster backup list --bucket`.
pub(crate) type BucketBackupList = List<BucketBackupRow>;

#[derive(Debug, Serialize)]
pub(crate) struct BucketBackupRow {
    cluster_id: String,
    name: String,
    taken: Time,
    bytes: u64,
}

impl From<&BucketBackup> for BucketBackupRow {
    fn from(backup: &BucketBackup) -> Self {
        Self {
            cluster_id: backup.cluster_id.clone(),
            name: backup.name.clone(),
            taken: Time(backup.taken),
            bytes: backup.bytes,
        }
    }
}

impl BucketBackupList {
    pub(crate) fn text(&self) -> String {
        if self.0.is_empty() {
            return "The bucket has no backups. Write one: fleet cluster backup now\n".to_owned();
        }
        Table::ruled(&self.0)
            .column("name", |backup| &backup.name)
            .column("taken", |backup| backup.taken)
            .column("cluster", |backup| &backup.cluster_id)
            .render()
    }
}

/// `cluster backup now` and `cluster backup verify`.
#[derive(Debug, Serialize)]
pub(crate) struct OffsiteBackupView {
    name: String,
    cluster_id: String,
    taken: Time,
    version: String,
    index: u64,
    state_hash: String,
    apps: Vec<String>,
    environments: Vec<String>,
    blobs: u64,
    total_bytes: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    uploaded_bytes: Option<u64>,
    complete: bool,
    coverage: CoverageView,
    /// The blobs that are missing or damaged.
    faults: Vec<String>,
}

impl OffsiteBackupView {
    pub(crate) fn new(summary: BackupSummary, uploaded_bytes: Option<u64>) -> Self {
        let backup = summary.backup.unwrap_or_default();
        let coverage = CoverageView::from(&summary.coverage.unwrap_or_default());
        Self {
            name: backup.name,
            cluster_id: backup.cluster_id,
            taken: Time(backup.taken),
            version: summary.version,
            index: summary.index,
            state_hash: summary.state_hash,
            apps: summary.apps,
            environments: summary.environments,
            blobs: summary.blobs,
            total_bytes: backup.bytes,
            uploaded_bytes,
            complete: coverage.gaps().is_none() && summary.faults.is_empty(),
            coverage,
            faults: summary.faults,
        }
    }

    /// Returns a sentence about what the backup lacks, unless it is complete.
    pub(crate) fn shortfall(&self) -> Option<String> {
        let sentence = match self.coverage.gaps() {
            Some(gaps) => format!("the backup cannot bring back {gaps}"),
            None => format!(
                "{} of the backup's files are missing or damaged",
                self.faults.len()
            ),
        };
        (!self.complete).then_some(sentence)
    }

    pub(crate) fn has_faults(&self) -> bool {
        !self.faults.is_empty()
    }

    pub(crate) fn text(&self, now_ms: u64) -> String {
        let list = |names: &[String]| match names {
            [] => "none".to_owned(),
            names => names.join(", "),
        };
        let mut block = Block::default();
        block.row("backup", &self.name);
        block.row("cluster", &self.cluster_id);
        match self.uploaded_bytes {
            Some(bytes) => block.row("uploaded", HumanBytes(bytes)),
            None => block.row(
                "taken",
                format!("{} ({})", self.taken, self.taken.ago(now_ms)),
            ),
        }
        block.row("size", HumanBytes(self.total_bytes));
        block.row(
            "contains",
            format!(
                "the state, the cluster key, and {} files of builds, images and snapshots",
                self.blobs
            ),
        );
        block.row("apps", list(&self.apps));
        block.row("environments", list(&self.environments));
        block.row("complete", super::yes_no(self.complete));
        let faults = bullets_below("\nMissing or damaged:\n", &self.faults);
        block.render() + &self.coverage.text(now_ms) + &faults
    }
}
