//! The output of `fleet config sql`, which stores SQL scripts to run on copies of an app's
//! databases.

use fleet_proto::v1::SqlScript;
use serde::Serialize;

use super::{List, non_empty};
use crate::output::escape;

/// `config sql list`.
pub(crate) type SqlScriptList = List<SqlScriptView>;

#[derive(Debug, Serialize)]
pub(crate) struct SqlScriptView {
    name: String,
    /// The database in which it runs, if the script names one.
    resource: Option<String>,
    /// Absent in a list.
    #[serde(skip_serializing_if = "String::is_empty")]
    text: String,
}

impl From<&SqlScript> for SqlScriptView {
    fn from(script: &SqlScript) -> Self {
        Self {
            name: script.name.clone(),
            resource: non_empty(&script.resource),
            text: script.text.clone(),
        }
    }
}

impl SqlScriptList {
    /// One name per line, as in Anchor Fleet, a platform whose commands fleet accepts. `wide` adds
    /// the database.
    pub(crate) fn text(&self, wide: bool) -> String {
        let line = |script: &SqlScriptView| match &script.resource {
            Some(resource) if wide => escape(&format!("{} (in {resource})", script.name)) + "\n",
            _ => escape(&script.name) + "\n",
        };
        self.0.iter().map(line).collect()
    }
}
