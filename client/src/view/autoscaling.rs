//! `env autoscaling describe`: settings, measurements and decisions.

mod service;
mod settings;

use fleet_proto::v1::{DescribeAutoscalingResponse, ScaledRelease};
use serde::Serialize;

use crate::output::{Block, Time};
use service::ServiceView;

pub(super) use settings::SettingsView;

#[derive(Debug, Serialize)]
pub(crate) struct AutoscalingView {
    at: Time,
    app: String,
    environment: String,
    #[serde(flatten)]
    settings: SettingsView,
    autoscaling_min: u32,
    autoscaling_max: u32,
    releases: Vec<ReleaseView>,
}

#[derive(Debug, Serialize)]
struct ReleaseView {
    name: String,
    release_id: String,
    active: bool,
    services: Vec<ServiceView>,
}

impl AutoscalingView {
    /// Returns the text, which starts with an empty line, like that of `env describe`. Each
    /// service's recent history is drawn as bars if `bars` is set, and is printed as numbers
    /// otherwise.
    pub(crate) fn text(&self, bars: bool) -> String {
        let mut block = Block::default();
        block.row("name", &self.environment);
        block.row("autoscaling min", self.autoscaling_min);
        block.row("autoscaling max", self.autoscaling_max);
        self.settings.rows(&mut block);
        let mut out = format!("\n{}", block.render());
        for release in &self.releases {
            let mut name = super::release_label(&release.release_id, &release.name);
            if release.active {
                name += " * ACTIVE *";
            }
            for service in &release.services {
                out.push('\n');
                out.push_str(&service.text(&name, bars));
            }
        }
        out
    }
}

impl From<&DescribeAutoscalingResponse> for AutoscalingView {
    fn from(response: &DescribeAutoscalingResponse) -> Self {
        Self {
            at: Time(response.at),
            app: response.app.clone(),
            environment: response.environment.clone(),
            settings: SettingsView::from(&response.settings.unwrap_or_default()),
            autoscaling_min: response.min,
            autoscaling_max: response.max,
            releases: response.releases.iter().map(ReleaseView::from).collect(),
        }
    }
}

impl From<&ScaledRelease> for ReleaseView {
    fn from(release: &ScaledRelease) -> Self {
        Self {
            name: release.name.clone(),
            release_id: release.release_id.clone(),
            active: release.active,
            services: release.services.iter().map(ServiceView::from).collect(),
        }
    }
}
