//! `cluster restore s3://…`.

use fleet_proto::v1::{
    BucketRestoreResult, GetRestoredDataResponse, RestoredData, RestoredDataStatus as Status,
};
use serde::Serialize;

use super::backup::RestoredView;
use super::coverage::{DataView, data_table};
use super::{enum_name, non_empty};

#[derive(Debug, Serialize)]
pub(crate) struct BucketRestoreView {
    #[serde(flatten)]
    cluster: RestoredView,
    backup: String,
    /// An earlier command has created the cluster.
    repeated: bool,
    /// The objects in the bucket that were missing or damaged.
    damage: Vec<String>,
    /// Because of the damage, something is lost or comes from an older copy.
    degraded: bool,
    pub(crate) paused: bool,
    data: Vec<RestoredDataView>,
}

#[derive(Debug, Serialize)]
struct RestoredDataView {
    #[serde(flatten)]
    data: DataView,
    #[serde(serialize_with = "serialize_status")]
    status: Status,
    reason: Option<String>,
}

fn status_name(status: Status) -> String {
    enum_name(status.as_str_name(), "RESTORED_DATA_STATUS_")
}

fn serialize_status<S: serde::Serializer>(status: &Status, out: S) -> Result<S::Ok, S::Error> {
    status_name(*status).serialize(out)
}

impl From<&RestoredData> for RestoredDataView {
    fn from(restored: &RestoredData) -> Self {
        Self {
            data: DataView::from(&restored.data.clone().unwrap_or_default()),
            status: restored.status(),
            reason: non_empty(&restored.reason),
        }
    }
}

impl RestoredDataView {
    fn warning(&self) -> Option<String> {
        let (label, reason) = (
            self.data.label(),
            self.reason.as_deref().unwrap_or_default(),
        );
        let retry = format!("fleet snapshot restore --lost {}", self.data.flags());
        Some(match self.status {
            Status::Blocked => format!("{label} is loaded as soon as a node can take it: {reason}"),
            Status::Failed => format!("{label} could not be loaded: {reason}; try again: {retry}"),
            Status::Lost if self.data.snapshot.is_some() => {
                format!("{label} is not loaded: {retry}")
            }
            Status::Lost => format!("{label} is lost: the backup has no usable snapshot of it"),
            Status::Loaded if !reason.is_empty() => format!("{label} is loaded, but {reason}"),
            Status::Older => format!("{label} has only the data of its snapshot, because {reason}"),
            _ => return None,
        })
    }
}

impl From<&BucketRestoreResult> for BucketRestoreView {
    fn from(result: &BucketRestoreResult) -> Self {
        let mut restored = result.restored.clone().unwrap_or_default();
        // Only the builds that are needed, without those that had failed before the backup.
        let coverage = restored.coverage.as_ref();
        restored.lost = coverage
            .map(|it| it.missing_builds.clone())
            .unwrap_or_default();
        Self {
            cluster: RestoredView::from(&restored),
            backup: result.backup.clone(),
            repeated: result.repeated,
            damage: result.damage.clone(),
            degraded: result.degraded,
            paused: true,
            data: Vec::new(),
        }
    }
}

impl BucketRestoreView {
    pub(crate) fn update(&mut self, response: &GetRestoredDataResponse) {
        self.paused = response.paused;
        self.data = response.data.iter().map(RestoredDataView::from).collect();
    }

    /// Names the data that is being loaded.
    pub(crate) fn loading(&self) -> Vec<String> {
        let loading = self.data.iter().filter(|it| it.status == Status::Loading);
        loading.map(|it| it.data.label()).collect()
    }

    pub(crate) fn has_all_data(&self) -> bool {
        self.data
            .iter()
            .all(|it| it.status == Status::Loaded || it.warning().is_none())
    }

    /// Data that waits for a node is not lacking: it is loaded when that node joins.
    pub(crate) fn is_complete(&self) -> bool {
        let is_lacking = |it: &RestoredDataView| {
            matches!(it.status, Status::Failed | Status::Lost | Status::Older)
        };
        !self.degraded && self.cluster.lost.is_empty() && !self.data.iter().any(is_lacking)
    }

    /// Advice for the time before the apps start is left out if they start at once.
    pub(crate) fn warnings(&self, resumes: bool) -> Vec<String> {
        let builds = self.cluster.lost.iter();
        let builds = builds.map(|build| format!("build {build} is lost: deploy its source again"));
        let data = self
            .data
            .iter()
            .filter(|it| !resumes || it.status != Status::Loaded);
        let data = data.filter_map(RestoredDataView::warning);
        self.damage
            .iter()
            .cloned()
            .chain(builds)
            .chain(data)
            .collect()
    }

    pub(crate) fn cluster_text(&self, now_ms: u64) -> String {
        let repeated = match self.repeated {
            true => "This node has already been restored from this backup.\n",
            false => "",
        };
        format!("{repeated}{}\n", self.cluster.cluster_text(now_ms))
    }

    pub(crate) fn data_text(&self, now_ms: u64) -> String {
        if self.data.is_empty() {
            return "\n".to_owned();
        }
        let table = data_table(&self.data, |it| &it.data, now_ms);
        let table = table.column("status", |it| status_name(it.status));
        let has_archive = self.data.iter().any(|it| it.data.is_archived());
        let note = match has_archive && self.data.iter().any(|it| it.data.snapshot.is_some()) {
            true => {
                "Data from snapshots is older than data from archives, so rows can refer to files that are missing.\n"
            }
            false => "",
        };
        format!("\n{}{note}\n", table.render())
    }

    pub(crate) fn last_line(&self) -> String {
        match self.paused {
            true => "The cluster is paused, and runs only its databases. To start the apps: fleet cluster resume\n",
            false => "The cluster is resumed. Point DNS at its nodes. Progress: fleet status\n",
        }
        .to_owned()
    }
}
