use std::collections::BTreeMap;

use fleet_proto::v1::{CreateFromResponse, Instant, Release, ReleaseStatus};
use serde::Serialize;

use super::{Masking, PromotionView};
use crate::output::{Plain, ago, elapsed, rfc3339, to_the_second};

/// `releases`.
#[derive(Debug, Serialize)]
#[serde(transparent)]
pub(crate) struct ReleaseList(Vec<ReleaseRow>);

#[derive(Debug, Serialize)]
struct ReleaseRow {
    id: String,
    app: String,
    environment: String,
    /// `active`, `pending`, `failed`, `reverted` or empty.
    status: &'static str,
    build_id: String,
    build: String,
    created: Option<String>,
    user: String,
    description: String,
    name: String,
    activated: Option<String>,
    deactivated: Option<String>,
    rollback_of: Option<String>,
    #[serde(skip)]
    created_at: Option<Instant>,
    #[serde(skip)]
    activated_at: Option<Instant>,
    #[serde(skip)]
    deactivated_at: Option<Instant>,
}

impl From<&Release> for ReleaseRow {
    fn from(release: &Release) -> Self {
        Self {
            id: release.id.clone(),
            app: release.app.clone(),
            environment: release.environment.clone(),
            status: match release.status() {
                _ if release.active => "active",
                ReleaseStatus::Pending => "pending",
                ReleaseStatus::Failed => "failed",
                ReleaseStatus::Reverted => "reverted",
                ReleaseStatus::Active | ReleaseStatus::Unspecified => "",
            },
            build_id: release.build_id.clone(),
            build: release.build.clone(),
            created: rfc3339(release.created.as_ref()),
            description: release.description.clone(),
            user: release.user.clone(),
            // A cluster of 0.1.0 sends only the name of the build.
            name: match release.name.as_str() {
                "" => release.build.clone(),
                name => name.to_owned(),
            },
            activated: rfc3339(release.activated.as_ref()),
            deactivated: rfc3339(release.deactivated.as_ref()),
            rollback_of: Some(release.rollback_of.clone()).filter(|id| !id.is_empty()),
            created_at: release.created,
            activated_at: release.activated,
            deactivated_at: release.deactivated,
        }
    }
}

impl ReleaseRow {
    /// `since 5 minutes ago`, or `2 hours ago for 1h3m`.
    fn active(&self, moment: impl Fn(&Instant) -> String) -> String {
        match (&self.activated_at, &self.deactivated_at) {
            (None, _) => String::new(),
            (Some(from), None) => format!("since {}", moment(from)),
            (Some(from), to) => {
                format!("{} for {}", moment(from), elapsed(Some(from), to.as_ref()))
            }
        }
    }
}

impl ReleaseList {
    pub(crate) fn new(releases: &[Release]) -> Self {
        Self(releases.iter().map(ReleaseRow::from).collect())
    }

    /// Scripts read the description as the rest of the line, so only `wide` has columns after it.
    pub(crate) fn text(&self, now_ms: u64, wide: bool) -> String {
        let header = [
            "ID",
            "STATUS",
            "BUILD",
            "CREATED",
            "DESCRIPTION",
            "NAME",
            "USER",
            "ACTIVE",
        ];
        let columns = if wide { header.len() } else { 5 };
        let mut table = Plain::new(&header[..columns]);
        for release in &self.0 {
            let cells = [
                release.id.clone(),
                release.status.to_owned(),
                release.build_id.clone(),
                ago(release.created_at.as_ref(), now_ms),
                release.description.clone(),
                release.name.clone(),
                release.user.clone(),
                release.active(|at| ago(Some(at), now_ms)),
            ];
            table.row(cells[..columns].to_vec());
        }
        table.render()
    }
}

/// `releases info`.
#[derive(Debug, Serialize)]
pub(crate) struct ReleaseView {
    #[serde(flatten)]
    row: ReleaseRow,
    variables: BTreeMap<String, String>,
    masked: Vec<String>,
}

impl From<&Release> for ReleaseView {
    fn from(release: &Release) -> Self {
        Self {
            row: ReleaseRow::from(release),
            variables: release.variables.clone().into_iter().collect(),
            masked: release.masked.clone(),
        }
    }
}

impl ReleaseView {
    pub(crate) fn text(&self, masking: &Masking, wide: bool) -> String {
        let mut table = Plain::new(&[]);
        for (name, value) in [
            ("Id", self.row.id.clone()),
            ("Build", self.row.build_id.clone()),
            ("Created", to_the_second(self.row.created_at.as_ref())),
            ("Description", self.row.description.clone()),
        ] {
            table.row(vec![name.to_owned(), value]);
        }
        for (name, value) in [
            ("Name", self.row.name.clone()),
            ("Status", self.row.status.to_owned()),
            ("User", self.row.user.clone()),
            ("Active", self.row.active(|at| to_the_second(Some(at)))),
        ] {
            if wide && !value.is_empty() {
                table.row(vec![name.to_owned(), value]);
            }
        }
        // One row for each variable. Only the first row has the label.
        let mut pairs: Vec<String> = self
            .variables
            .iter()
            .map(|(name, value)| masking.pair(name, value))
            .collect();
        if pairs.is_empty() {
            pairs.push(String::new());
        }
        for (i, pair) in pairs.into_iter().enumerate() {
            let name = if i == 0 { "Env" } else { "" };
            table.row(vec![name.to_owned(), pair]);
        }
        table.render()
    }
}

/// `releases create-from`.
#[derive(Debug, Serialize)]
pub(crate) struct CreatedReleaseView {
    app: String,
    environment: String,
    pub(crate) release_id: String,
    description: String,
    log_index: u64,
    pub(crate) promotion: Option<PromotionView>,
}

impl From<&CreateFromResponse> for CreatedReleaseView {
    fn from(answer: &CreateFromResponse) -> Self {
        let receipt = answer.receipt.clone().unwrap_or_default();
        Self {
            app: receipt.app,
            environment: receipt.environment,
            release_id: receipt.release_id,
            description: answer.description.clone(),
            log_index: receipt.log_index,
            promotion: None,
        }
    }
}
