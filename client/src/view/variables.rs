use std::collections::{BTreeMap, BTreeSet};

use fleet_proto::v1::{ChangeVariablesResponse, ListVariablesResponse};
use serde::Serialize;

use super::{Masking, PromotionView};
use crate::output::escape;
use fleet_manifest::dotenv;

/// The output of `fleet env` without a subcommand.
#[derive(Debug, Serialize)]
pub(crate) struct VariablesView {
    app: String,
    environment: String,
    release_id: String,
    variables: BTreeMap<String, String>,
    /// The variables whose values the cluster has left out.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    hidden: Vec<String>,
    /// Names whose values a terminal shows as `****`.
    masked: Vec<String>,
    /// Names whose values in `variables` differ from those of the active release.
    pending: Vec<String>,
    /// The values of the `pending` variables in the active release.
    running: BTreeMap<String, String>,
}

impl From<&ListVariablesResponse> for VariablesView {
    fn from(response: &ListVariablesResponse) -> Self {
        Self {
            app: response.app.clone(),
            environment: response.environment.clone(),
            release_id: response.release_id.clone(),
            variables: response.variables.clone(),
            hidden: response.hidden.clone(),
            masked: response.masked.clone(),
            pending: response.pending.clone(),
            running: response.running.clone(),
        }
    }
}

impl VariablesView {
    /// Returns the variables as text. A terminal gets the values of the active release, with
    /// pending changes marked. A pipe gets the values after these changes in the format that `env
    /// set` reads: scripts expect to find what they have set.
    pub(crate) fn text(&self, masking: &Masking, on_terminal: bool) -> String {
        // Comments, so that the output can be read back without changing these.
        let hidden = String::from_iter(
            self.hidden
                .iter()
                .map(|name| format!("# {} (hidden)\n", escape(name))),
        );
        if !on_terminal {
            return dotenv::write(&self.variables) + &hidden;
        }
        let names: BTreeSet<_> = self.variables.keys().chain(self.running.keys()).collect();
        let line = |name: &String| {
            let pair = |values: &BTreeMap<_, String>| Some(masking.pair(name, values.get(name)?));
            let line = match (pair(&self.running), pair(&self.variables)) {
                (Some(running), Some(next)) => format!("{running}  # pending: {next}"),
                (Some(running), None) => format!("{running}  # pending: unset"),
                (None, Some(next)) if self.pending.contains(name) => format!("# pending: {next}"),
                (None, next) => next.unwrap_or_default(),
            };
            escape(&line) + "\n"
        };
        names.into_iter().map(line).chain([hidden]).collect()
    }
}

/// `env set`, `env unset`, `env edit`.
#[derive(Debug, Serialize)]
pub(crate) struct VariableChangeView {
    app: String,
    environment: String,
    pub(crate) release_id: String,
    description: String,
    changed: bool,
    /// The index of the change in the Raft log.
    log_index: u64,
    notices: Vec<String>,
    pub(crate) promotion: Option<PromotionView>,
}

impl From<&ChangeVariablesResponse> for VariableChangeView {
    fn from(response: &ChangeVariablesResponse) -> Self {
        let receipt = response.receipt.clone().unwrap_or_default();
        Self {
            app: receipt.app,
            environment: receipt.environment,
            release_id: receipt.release_id,
            description: response.description.clone(),
            changed: !receipt.unchanged,
            log_index: receipt.log_index,
            notices: receipt.notices,
            promotion: None,
        }
    }
}
