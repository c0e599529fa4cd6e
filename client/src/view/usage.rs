//! The output of `fleet report usage`.

use fleet_proto::v1::{EnvironmentDescription, Instant, LoadedStatus};
use serde::Serialize;

use crate::output::{Table, Time};

#[derive(Debug, Default, Serialize)]
pub(crate) struct UsageView {
    environments: Vec<Row>,
    releases: Vec<Row>,
}

#[derive(Debug, Serialize)]
struct Row {
    name: String,
    environment: String,
    running_seconds: u64,
    created: Time,
}

impl UsageView {
    pub(crate) fn add(&mut self, description: EnvironmentDescription, now_ms: u64) {
        let environment = description.environment.unwrap_or_default();
        let row = |name: &str, since: Option<Instant>| Row {
            name: name.to_owned(),
            environment: environment.name.clone(),
            running_seconds: since.map_or(0, |at| now_ms.saturating_sub(at.unix_ms) / 1_000),
            created: Time(since),
        };
        self.environments
            .push(row(&environment.name, environment.created));
        let running = description
            .releases
            .iter()
            .filter(|it| it.status() != LoadedStatus::Failed);
        self.releases
            .extend(running.map(|it| row(&it.name, it.loaded)));
    }

    pub(crate) fn text(&self) -> String {
        let (environments, releases) = (
            table(&self.environments, false),
            table(&self.releases, true),
        );
        format!("Running environments:\n{environments}\nRunning releases:\n{releases}")
    }
}

fn table(rows: &[Row], with_environment: bool) -> String {
    let duration = |s: u64| format!("{}d {}h {}m", s / 86_400, s / 3_600 % 24, s / 60 % 60);
    Table::ruled(rows)
        .column("Name", |it| &it.name)
        .column("Environment", |it| &it.environment)
        .only_if(with_environment)
        .column("Running Duration", |it| duration(it.running_seconds))
        .column("Created", |it| it.created)
        .render()
}
