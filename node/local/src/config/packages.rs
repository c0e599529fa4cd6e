//! The setting `resource_packages`: the types of resources that this node runs from its installed
//! Debian packages instead of container images.

use fleet_model::data::resource::engine::Engine;

use super::error::SettingsError;

/// Parses a comma-separated list of types such as `postgres,redis`, or `off`.
pub(super) fn parse(text: Option<String>) -> Result<Vec<Engine>, SettingsError> {
    let Some(text) = text.filter(|text| text != "off") else {
        return Ok(Vec::new());
    };
    let engine = |name: &str| {
        // Debian has no packages of MySQL.
        let engine = Engine::named(name.trim()).filter(|engine| *engine != Engine::Mysql);
        engine.ok_or_else(|| SettingsError::ResourcePackages(name.to_owned()))
    };
    text.split(',').map(engine).collect()
}

pub(super) fn format(engines: &[Engine]) -> Option<String> {
    let names = Vec::from_iter(engines.iter().map(|engine| engine.name()));
    (!names.is_empty()).then(|| names.join(","))
}
