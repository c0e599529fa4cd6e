//! Image registries.

use fleet_proto::v1::Registry;
use serde::Serialize;

use super::List;
use crate::output::Table;

/// `registries list`.
pub(crate) type RegistryList = List<RegistryView>;

/// `registries add`.
#[derive(Debug, Serialize)]
pub(crate) struct AddedRegistries {
    pub(crate) registries: RegistryList,
    pub(crate) notices: Vec<String>,
}

#[derive(Debug, Serialize)]
pub(crate) struct RegistryView {
    server: String,
    username: String,
    mirrors: Vec<String>,
    insecure: bool,
}

impl From<&Registry> for RegistryView {
    fn from(registry: &Registry) -> Self {
        Self {
            server: registry.server.clone(),
            username: registry.username.clone(),
            mirrors: registry.mirrors.clone(),
            insecure: registry.insecure,
        }
    }
}

impl RegistryList {
    pub(crate) fn text(&self) -> String {
        Table::plain(&self.0)
            .column("SERVER", |registry| &registry.server)
            .column("USERNAME", |registry| &registry.username)
            .column("INSECURE", |registry| super::yes_no(registry.insecure))
            .column("MIRRORS", |registry| registry.mirrors.join(", "))
            .render()
    }
}
