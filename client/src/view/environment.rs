use fleet_proto::v1::Environment;
use serde::Serialize;

use super::{List, enum_name};
use crate::output::{Table, Time};

/// `env list`.
pub(crate) type EnvironmentList = List<EnvironmentView>;

/// One environment in a list.
#[derive(Debug, Serialize)]
pub(crate) struct EnvironmentView {
    pub(super) app: String,
    pub(super) name: String,
    pub(super) status: String,
    pub(super) active_release: String,
    active_release_id: String,
    pub(super) loaded_releases: u32,
    pub(super) ssl_certificate: String,
    protected: bool,
    pub(super) created: Time,
    pub(super) updated: Time,
}

impl From<&Environment> for EnvironmentView {
    fn from(environment: &Environment) -> Self {
        Self {
            app: environment.app.clone(),
            name: environment.name.clone(),
            status: enum_name(environment.status().as_str_name(), "ENVIRONMENT_STATUS_"),
            active_release: environment.active_release.clone(),
            active_release_id: environment.active_release_id.clone(),
            loaded_releases: environment.loaded_releases,
            ssl_certificate: environment.certificate.clone(),
            protected: environment.protected,
            created: Time(environment.created),
            updated: Time(environment.updated),
        }
    }
}

impl EnvironmentList {
    pub(crate) fn text(&self, wide: bool) -> String {
        let release = |env: &EnvironmentView| {
            let (id, name) = (&env.active_release_id, &env.active_release);
            super::release_cell(id, name, wide, name)
        };
        Table::ruled(&self.0)
            .column("name", |env| &env.name)
            .column("status", |env| &env.status)
            .column("release", release)
            .right("releases", |env| env.loaded_releases)
            .column("certificate", |env| &env.ssl_certificate)
            .column("created", |env| env.created)
            .column("updated", |env| env.updated)
            .render()
    }
}
