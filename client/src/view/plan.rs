//! The results of a dry run and of a rehearsal.

use fleet_proto::v1::PlanResponse;
use serde::Serialize;

#[derive(Debug, Serialize)]
pub(crate) struct PlanView {
    pub(crate) app: String,
    pub(crate) environment: String,
    pub(crate) changed: bool,
    pub(crate) build_id: String,
    build: String,
    previous_build: String,
    added_variables: Vec<String>,
    changed_variables: Vec<String>,
    removed_variables: Vec<String>,
    manifest_diff: String,
    services: Vec<Service>,
    steps: Vec<String>,
    pub(crate) obstacles: Vec<String>,
    losses: Vec<Loss>,
    pub(crate) warnings: Vec<String>,
    pub(crate) rehearsal: Option<Rehearsal>,
}

#[derive(Debug, Serialize)]
struct Service {
    name: String,
    before: u32,
    after: u32,
    kept: u32,
}

#[derive(Debug, Serialize)]
struct Loss {
    of: String,
    effects: Vec<String>,
    recovers: bool,
}

#[derive(Debug, Serialize)]
pub(crate) struct Rehearsal {
    pub(crate) release_command_ms: Option<u64>,
    pub(crate) healthy: Vec<String>,
}

impl From<PlanResponse> for PlanView {
    fn from(plan: PlanResponse) -> Self {
        let (changed, differences) = (
            plan.differences.is_some(),
            plan.differences.unwrap_or_default(),
        );
        Self {
            app: plan.app,
            environment: plan.environment,
            changed,
            build_id: plan.build_id,
            build: plan.build,
            previous_build: plan.previous_build,
            added_variables: differences.added_variables,
            changed_variables: differences.changed_variables,
            removed_variables: differences.removed_variables,
            manifest_diff: differences.manifest_diff,
            services: plan
                .services
                .into_iter()
                .map(|it| Service {
                    name: it.name,
                    before: it.before,
                    after: it.after,
                    kept: it.kept,
                })
                .collect(),
            steps: plan.steps,
            obstacles: plan.obstacles,
            losses: plan
                .losses
                .into_iter()
                .map(|it| Loss {
                    of: it.of,
                    effects: it.effects,
                    recovers: it.recovers,
                })
                .collect(),
            warnings: plan.warnings,
            rehearsal: None,
        }
    }
}

impl PlanView {
    pub(crate) fn lines(&self, with_losses: bool) -> Vec<String> {
        let Self {
            app, environment, ..
        } = self;
        let mut lines = vec![format!("Nothing to change in {app}/{environment}")];
        if self.changed {
            lines = vec![format!("Changes in {app}/{environment}:")];
            lines.extend(self.changes().iter().map(|it| format!("  {it}")));
        }
        if with_losses && self.obstacles.is_empty() {
            lines.extend(self.changed.then(|| "It fits in the cluster.".to_owned()));
            lines.extend(
                self.losses
                    .is_empty()
                    .then(|| "Nothing stops if one node or zone is lost.".to_owned()),
            );
            for loss in &self.losses {
                lines.push(format!("If {} is lost:", loss.of));
                lines.extend(loss.effects.iter().map(|it| format!("  {it}")));
            }
        }
        lines
    }

    fn changes(&self) -> Vec<String> {
        let mut lines = vec![match self.previous_build.as_str() {
            old if old.is_empty() || old == self.build => format!("build: {}", self.build),
            old => format!("build: {old} -> {}", self.build),
        }];
        let variables = [
            ("added", &self.added_variables),
            ("changed", &self.changed_variables),
            ("removed", &self.removed_variables),
        ];
        lines.extend(
            variables
                .iter()
                .filter(|it| !it.1.is_empty())
                .map(|(verb, names)| format!("variables {verb}: {}", names.join(", "))),
        );
        lines.extend(
            self.services
                .iter()
                .filter(|it| it.before + it.after > 0)
                .map(
                    |Service {
                         name,
                         before,
                         after,
                         kept,
                     }| match kept == after && kept == before {
                        true => format!("{name}: keeps running"),
                        false => format!(
                            "{name}: {before} -> {after} frontends ({} new)",
                            after.saturating_sub(*kept)
                        ),
                    },
                ),
        );
        lines.extend(self.steps.clone());
        if !self.manifest_diff.is_empty() && !self.previous_build.is_empty() {
            lines.push("manifest:".to_owned());
            lines.extend(self.manifest_diff.lines().map(|it| format!("  {it}")));
        }
        lines
    }
}

impl Rehearsal {
    pub(crate) fn line(&self) -> String {
        let command = self
            .release_command_ms
            .map_or("there is no release command".to_owned(), |ms| {
                format!("the release command took {:.1} s", ms as f64 / 1_000.0)
            });
        match self.healthy.is_empty() {
            true => format!("  {command}; no service has a port to check"),
            false => format!("  {command}; healthy: {}", self.healthy.join(", ")),
        }
    }
}
