use std::collections::BTreeMap;

use fleet_proto::v1::{CreateFromResponse, Release, ReleaseStatus};
use serde::Serialize;

use super::{List, Masking, PromotionView, non_empty};
use crate::output::{Block, Table, Time};

/// `releases`.
pub(crate) type ReleaseList = List<ReleaseRow>;

#[derive(Debug, Serialize)]
pub(crate) struct ReleaseRow {
    id: String,
    app: String,
    environment: String,
    /// `active`, `pending`, `failed`, `reverted` or empty.
    status: &'static str,
    build_id: String,
    /// The name of the build, such as `8ef9d2f`.
    build: String,
    created: Time,
    user: String,
    description: String,
    /// Like `build`, but with a suffix (`8ef9d2f-2`) while it runs beside another release of that
    /// name.
    name: String,
    activated: Time,
    deactivated: Time,
    /// The id of the release that this one is a copy of, if a rollback created it.
    rollback_of: Option<String>,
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
            created: Time(release.created),
            description: release.description.clone(),
            user: release.user.clone(),
            name: release.name.clone(),
            activated: Time(release.activated),
            deactivated: Time(release.deactivated),
            rollback_of: non_empty(&release.rollback_of),
        }
    }
}

impl ReleaseRow {
    /// Formats when the release was active: `since 5 minutes ago`, or `2 hours ago for 1h3m`.
    fn active_period(&self, format: impl Fn(Time) -> String) -> String {
        let (start, end) = (self.activated, self.deactivated);
        match (start.0, end.0) {
            (None, _) => String::new(),
            (_, None) => format!("since {}", format(start)),
            _ => format!("{} for {}", format(start), start.duration_until(end)),
        }
    }
}

impl ReleaseList {
    /// Returns the table of `fleet releases`. Scripts read the description as the rest of the line,
    /// so the columns after it appear only if `wide` is set.
    pub(crate) fn text(&self, now_ms: u64, wide: bool) -> String {
        Table::plain(&self.0)
            .column("ID", |release| &release.id)
            .column("STATUS", |release| release.status)
            .column("BUILD", |release| &release.build_id)
            .column("CREATED", |release| release.created.ago(now_ms))
            .column("DESCRIPTION", |release| &release.description)
            .column("NAME", |release| &release.name)
            .only_if(wide)
            .column("USER", |release| &release.user)
            .only_if(wide)
            .column("ACTIVE", |release| {
                release.active_period(|at| at.ago(now_ms))
            })
            .only_if(wide)
            .render()
    }
}

/// `releases info`.
#[derive(Debug, Serialize)]
pub(crate) struct ReleaseView {
    #[serde(flatten)]
    row: ReleaseRow,
    variables: BTreeMap<String, String>,
    /// The variables whose values the cluster has left out.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    hidden: Vec<String>,
    /// The names of the variables whose values are hidden on a terminal.
    masked: Vec<String>,
}

impl From<&Release> for ReleaseView {
    fn from(release: &Release) -> Self {
        Self {
            row: ReleaseRow::from(release),
            variables: release.variables.clone(),
            hidden: release.hidden.clone(),
            masked: release.masked.clone(),
        }
    }
}

impl ReleaseView {
    pub(crate) fn text(&self, masking: &Masking, wide: bool) -> String {
        let (row, mut block) = (&self.row, Block::default());
        block.row("Id", &row.id);
        block.row("Build", &row.build_id);
        block.row("Created", row.created.to_the_second());
        block.row("Description", &row.description);
        if wide {
            block.optional_row("Name", &row.name);
            block.optional_row("Status", row.status);
            block.optional_row("User", &row.user);
            block.optional_row("Active", row.active_period(Time::to_the_second));
        }
        let mut pairs = self
            .variables
            .iter()
            .map(|(k, v)| masking.pair(k, v))
            .chain(self.hidden.iter().map(|name| format!("{name} (hidden)")));
        block.row("Env", pairs.next().unwrap_or_default());
        pairs.for_each(|pair| block.row("", pair));
        block.render_plain()
    }
}

/// `releases create-from`.
#[derive(Debug, Serialize)]
pub(crate) struct CreatedReleaseView {
    app: String,
    environment: String,
    pub(crate) release_id: String,
    description: String,
    /// The index of the command in the Raft log.
    log_index: u64,
    pub(crate) promotion: Option<PromotionView>,
}

impl From<&CreateFromResponse> for CreatedReleaseView {
    fn from(response: &CreateFromResponse) -> Self {
        let receipt = response.receipt.clone().unwrap_or_default();
        Self {
            app: receipt.app,
            environment: receipt.environment,
            release_id: receipt.release_id,
            description: response.description.clone(),
            log_index: receipt.log_index,
            promotion: None,
        }
    }
}
