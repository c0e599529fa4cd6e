use fleet_proto::v1::App;
use serde::Serialize;

use super::{List, enum_name, release_cell};
use crate::output::{Block, Table, Time};

/// `apps list`.
pub(crate) type AppList = List<AppView>;

/// `apps info`.
#[derive(Debug, Serialize)]
pub(crate) struct AppView {
    name: String,
    status: String,
    /// The active release of the default environment; empty if there is none.
    release_id: String,
    /// The name of that release, such as `8ef9d2f`.
    release: String,
    environments: Vec<String>,
    /// A locked app cannot be deleted.
    locked: bool,
    /// Always 3: the generation of the manifest format in Convox, whose output fleet reproduces.
    generation: u32,
    builds: u32,
    created: Time,
    updated: Time,
}

impl From<&App> for AppView {
    fn from(app: &App) -> Self {
        Self {
            name: app.name.clone(),
            status: enum_name(app.status().as_str_name(), "APP_STATUS_").to_lowercase(),
            release_id: app.release_id.clone(),
            release: app.release.clone(),
            environments: app.environments.clone(),
            locked: app.locked,
            generation: app.generation,
            builds: app.builds,
            created: Time(app.created),
            updated: Time(app.updated),
        }
    }
}

impl AppView {
    fn release(&self, wide: bool) -> String {
        release_cell(&self.release_id, &self.release, wide, &self.release_id)
    }

    pub(crate) fn text(&self, wide: bool) -> String {
        let mut block = Block::default();
        block.row("Name", &self.name);
        block.row("Status", &self.status);
        block.row("Generation", self.generation);
        block.row("Locked", self.locked);
        block.row("Release", self.release(wide));
        block.render_plain()
    }
}

impl AppList {
    pub(crate) fn text(&self, wide: bool) -> String {
        Table::plain(&self.0)
            .column("APP", |app| &app.name)
            .column("STATUS", |app| &app.status)
            .column("RELEASE", |app| app.release(wide))
            .render()
    }
}
