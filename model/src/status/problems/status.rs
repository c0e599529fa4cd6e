//! Divides the list among the fields of `fleet status` and `fleet cluster status`, which are older.

use std::collections::BTreeMap;

use super::{Problem, ProblemKind};
use crate::ids::EnvironmentKey;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Sections<'a> {
    /// The details of each environment's problems.
    pub rows: BTreeMap<&'a EnvironmentKey, Vec<String>>,
    /// What fails `fleet cluster status --check`, each with the kind that it has there.
    pub of_cluster: Vec<(ProblemKind, &'a Problem)>,
    /// The details of the other problems of no environment.
    pub notes: Vec<String>,
}

impl<'a> Sections<'a> {
    #[must_use]
    pub fn of(all: &'a [Problem]) -> Self {
        let mut sections = Self::default();
        for it in all {
            let kind = it.kind.in_cluster_status();
            sections.of_cluster.extend(kind.map(|kind| (kind, it)));
            match &it.environment {
                Some(key) => sections
                    .rows
                    .entry(key)
                    .or_default()
                    .push(it.detail.clone()),
                None => sections
                    .notes
                    .extend(kind.is_none().then(|| it.detail.clone())),
            }
        }
        sections
    }

    /// Leaves out the problems of databases, which `fleet status` has in the rows.
    #[must_use]
    pub fn for_overview(mut self, sees_cluster: bool) -> Self {
        (self.of_cluster)
            .retain(|(kind, _)| sees_cluster && *kind != ProblemKind::DatabaseUnprotected);
        self
    }
}
