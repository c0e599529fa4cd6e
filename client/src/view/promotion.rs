use std::collections::BTreeMap;

use fleet_proto::v1::{ProgressLine, Receipt};
use serde::Serialize;

/// A promotion (the gradual rollout of a release), and its outcome if the command waited for it.
#[derive(Debug, Serialize)]
pub(crate) struct PromotionView {
    app: String,
    environment: String,
    pub(crate) release_id: String,
    /// In a rollback, the earlier release of which `release_id` is a copy.
    pub(crate) source_id: Option<String>,
    /// The id of the rollout, or 0 if there was nothing to change.
    rollout: u64,
    /// Whether the rollout was already running before this command.
    attached: bool,
    changed: bool,
    /// The Raft log index of the command.
    log_index: u64,
    notices: Vec<String>,
    /// `None` if the command did not wait.
    outcome: Option<String>,
    /// The URL of `web` or `www`, or else of the first public service. `None` if there is none, or
    /// if the command did not wait.
    url: Option<String>,
    /// The URL of each public service.
    urls: BTreeMap<String, String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    canary: Vec<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) plan: Option<super::plan::PlanView>,
}

impl PromotionView {
    pub(crate) fn started(receipt: &Receipt, attached: bool) -> Self {
        Self {
            app: receipt.app.clone(),
            environment: receipt.environment.clone(),
            release_id: receipt.release_id.clone(),
            source_id: None,
            rollout: receipt.wait.as_ref().map_or(0, |wait| wait.rollout),
            attached,
            changed: !receipt.unchanged,
            log_index: receipt.log_index,
            notices: receipt.notices.clone(),
            outcome: None,
            url: None,
            canary: Vec::new(),
            plan: None,
            urls: BTreeMap::new(),
        }
    }

    /// Records the last line of the progress.
    pub(crate) fn finish(&mut self, last: ProgressLine) {
        self.canary = last
            .rollout
            .iter()
            .flat_map(|it| it.canary_results.clone())
            .collect();
        let services = last.rollout.into_iter().flat_map(|r| r.services);
        let public = services.filter(|service| !service.url.is_empty());
        self.urls = public.map(|service| (service.name, service.url)).collect();
        let main = ["web", "www"].iter().find_map(|name| self.urls.get(*name));
        self.url = main.or(self.urls.values().next()).cloned();
        self.outcome = Some(last.text);
    }
}
