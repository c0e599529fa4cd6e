use fleet_proto::v1::{AutoscalingSettings, AutoscalingTargets};
use serde::Serialize;

use crate::output::Block;
use crate::view::enum_name;

/// The autoscaling settings of an environment or a service.
#[derive(Debug, Serialize)]
pub(in crate::view) struct SettingsView {
    /// `step`, `target` or `unknown`.
    autoscaling_policy: String,
    /// Both thresholds are the mean CPU use in percent, for the `step` policy.
    scale_down_threshold: u32,
    scale_up_threshold: u32,
    /// The number of frontends that one step removes.
    scale_down_rate: u32,
    /// The percentage of the current count that one step adds.
    scale_up_rate: u32,
    /// The seconds for which the `step` policy keeps the count unchanged after a change.
    grace_period: u32,
    targets: TargetsView,
    /// The seconds for which the `target` policy keeps the frontends that a load peak needed.
    cooldown: u32,
    #[serde(skip)]
    is_default: bool,
}

/// The load per frontend that the `target` policy aims for.
#[derive(Debug, Serialize)]
struct TargetsView {
    cpu_percent: Option<u32>,
    memory_percent: Option<u32>,
    requests_per_second: Option<u32>,
    /// Requests in flight.
    concurrency: Option<u32>,
}

impl SettingsView {
    /// Adds the rows that apply to the current policy.
    pub(in crate::view) fn rows(&self, block: &mut Block) {
        block.row("autoscaling policy", &self.autoscaling_policy);
        if self.autoscaling_policy == "target" {
            block.row("autoscaling targets", self.targets.text());
            block.row("cooldown", seconds(self.cooldown));
            return;
        }
        block.row("scale down threshold", percent(self.scale_down_threshold));
        block.row("scale up threshold", percent(self.scale_up_threshold));
        block.row("scale down rate", self.scale_down_rate);
        block.row("scale up rate", percent(self.scale_up_rate));
        block.row("grace period", seconds(self.grace_period));
    }

    /// Returns the settings as one line, for a service whose manifest overrides them.
    pub(super) fn line(&self) -> String {
        let cooldown = seconds(self.cooldown);
        match self.autoscaling_policy.as_str() {
            "target" => format!("target {}; cooldown {cooldown}", self.targets.text()),
            policy => format!(
                "{policy} below {} and above {}; -{} and +{}; grace period {}",
                percent(self.scale_down_threshold),
                percent(self.scale_up_threshold),
                self.scale_down_rate,
                percent(self.scale_up_rate),
                seconds(self.grace_period),
            ),
        }
    }

    pub(in crate::view) fn differs_from_default(&self) -> bool {
        !self.is_default
    }
}

impl TargetsView {
    fn text(&self) -> String {
        let percents = [("cpu", self.cpu_percent), ("memory", self.memory_percent)];
        let numbers = [
            ("rps", self.requests_per_second),
            ("concurrency", self.concurrency),
        ];
        let percents = percents.iter().filter_map(|(name, target)| {
            target.map(|target| format!("{name} {}", percent(target)))
        });
        let numbers = numbers
            .iter()
            .filter_map(|(name, target)| target.map(|target| format!("{name} {target}")));
        let all: Vec<String> = percents.chain(numbers).collect();
        match all.as_slice() {
            [] => "none".to_owned(),
            all => all.join(", "),
        }
    }
}

impl From<&AutoscalingSettings> for SettingsView {
    fn from(settings: &AutoscalingSettings) -> Self {
        let thresholds = settings.thresholds.unwrap_or_default();
        let rates = settings.rates.unwrap_or_default();
        let policy = enum_name(settings.policy().as_str_name(), "AUTOSCALING_POLICY_");
        Self {
            autoscaling_policy: policy.to_lowercase(),
            scale_down_threshold: thresholds.down_percent,
            scale_up_threshold: thresholds.up_percent,
            scale_down_rate: rates.remove,
            scale_up_rate: rates.add_percent,
            grace_period: settings.grace_seconds,
            targets: TargetsView::from(&settings.targets.unwrap_or_default()),
            cooldown: settings.cooldown_seconds,
            is_default: settings.as_created,
        }
    }
}

impl From<&AutoscalingTargets> for TargetsView {
    fn from(targets: &AutoscalingTargets) -> Self {
        Self {
            cpu_percent: targets.cpu_percent,
            memory_percent: targets.memory_percent,
            requests_per_second: targets.requests_per_second,
            concurrency: targets.concurrency,
        }
    }
}

fn percent(number: u32) -> String {
    format!("{number} %")
}

fn seconds(number: u32) -> String {
    format!("{number} s")
}
