//! The options of a resource that configure its server.

use std::collections::BTreeMap;

use fleet_model::data::resource::engine::Engine;

use super::super::{
    ManifestError,
    fields::Fields,
    node::{Node, Value},
    values,
};

const MAX_SETTINGS: usize = 50;
const MAX_NAME_BYTES: usize = 100;
const MAX_VALUE_BYTES: usize = 1000;

/// Reads `options.settings`. `scalar` reads a string or a number.
pub(super) fn settings(
    engine: Option<Engine>,
    kind: &str,
    options: &Fields<'_>,
    scalar: impl Fn(&Node, &str) -> Result<String, ManifestError>,
) -> Result<BTreeMap<String, String>, ManifestError> {
    let Some(node) = options.get("settings") else {
        return Ok(BTreeMap::new());
    };
    let engine = engine
        .ok_or_else(|| node.error(format!("a resource of type {kind} cannot have settings")))?;
    let entries = match &node.value {
        Value::Mapping(entries) if entries.len() <= MAX_SETTINGS => entries,
        _ => {
            let expected = format!("a mapping of at most {MAX_SETTINGS} names to values");
            return Err(node.must_be("settings", &expected));
        }
    };
    let mut settings = BTreeMap::new();
    for (key, node) in entries {
        let name = &key.name;
        if !is_name(name) {
            return Err(key.error(format!("{name:?} is not the name of a setting")));
        }
        if engine.reserves(name) {
            return Err(key.error(format!("{name} cannot be changed, because fleet sets it")));
        }
        let value = match (&node.value, engine) {
            (Value::Boolean(on), Engine::Redis | Engine::Valkey) => {
                if *on { "yes" } else { "no" }.to_owned()
            }
            (Value::Boolean(true), Engine::Memcached) => String::new(),
            (Value::Boolean(on), _) => if *on { "on" } else { "off" }.to_owned(),
            (Value::Text(text), Engine::Redis | Engine::Valkey) if text.is_empty() => {
                "\"\"".to_owned()
            }
            (Value::Text(text), _) => text.clone(),
            _ => scalar(node, name)?,
        };
        if value.len() > MAX_VALUE_BYTES
            || value.contains(char::is_control)
            || values::has_variables(&value)
        {
            return Err(node.error(format!(
                "{name} must be one line of at most {MAX_VALUE_BYTES} bytes, without variables"
            )));
        }
        settings.insert(name.clone(), value);
    }
    Ok(settings)
}

fn is_name(name: &str) -> bool {
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || "_-.".contains(c);
    name.len() <= MAX_NAME_BYTES
        && name.starts_with(|c: char| c.is_ascii_alphabetic())
        && name.chars().all(is_allowed)
}

/// Whether `options.password` is `false`.
pub(super) fn no_password(
    engine: Option<Engine>,
    options: &Fields<'_>,
) -> Result<bool, ManifestError> {
    let is_off = options.flag("password") == Some(false);
    match options.get("password") {
        Some(node) if is_off && !engine.is_some_and(Engine::is_redis) => {
            Err(node.error("only a resource of type redis or valkey can run without a password"))
        }
        _ => Ok(is_off),
    }
}

pub(super) fn cache(engine: Option<Engine>, options: &Fields<'_>) -> Result<bool, ManifestError> {
    let is_cache = options.flag("cache") == Some(true);
    match options.get("cache") {
        Some(node) if is_cache && !engine.is_some_and(Engine::is_redis) => {
            Err(node.error("only a resource of type redis or valkey can be a cache"))
        }
        _ => Ok(is_cache),
    }
}
