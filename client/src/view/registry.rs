//! Image registries.

use fleet_proto::v1::Registry;
use serde::Serialize;

use crate::output::Plain;

/// `registries list`.
#[derive(Debug, Serialize)]
#[serde(transparent)]
pub(crate) struct RegistryList(Vec<RegistryView>);

/// `registries add`.
#[derive(Debug, Serialize)]
pub(crate) struct AddedRegistries {
    pub(crate) registries: RegistryList,
    pub(crate) notices: Vec<String>,
}

#[derive(Debug, Serialize)]
struct RegistryView {
    server: String,
    username: String,
    mirrors: Vec<String>,
    insecure: bool,
}

impl RegistryList {
    pub(crate) fn new(registries: Vec<Registry>) -> Self {
        let views = registries.into_iter().map(|registry| RegistryView {
            server: registry.server,
            username: registry.username,
            mirrors: registry.mirrors,
            insecure: registry.insecure,
        });
        Self(views.collect())
    }

    pub(crate) fn text(&self) -> String {
        let mut table = Plain::new(&["SERVER", "USERNAME", "INSECURE", "MIRRORS"]);
        for registry in &self.0 {
            table.row(vec![
                registry.server.clone(),
                registry.username.clone(),
                if registry.insecure { "yes" } else { "no" }.to_owned(),
                registry.mirrors.join(", "),
            ]);
        }
        table.render()
    }
}
