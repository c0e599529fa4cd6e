//! Validates a manifest against the table of keys: every key must be known, and every value must
//! have the right type.
//!
//! Convox is a platform whose manifest, `convox.yml`, fleet also accepts.

use super::{
    ManifestError,
    error::Position,
    keys::{self, Key, Kind},
    node::{self, Node, Value},
    ports, values,
};

/// Checks a whole manifest.
pub(super) fn check(root: &Node) -> Vec<ManifestError> {
    section(root, "the manifest", keys::TOP, root.at)
}

/// Checks a mapping. `label` is its name in errors, such as `health of service www`, and `at` is
/// the position at which missing keys are reported.
pub(super) fn section(node: &Node, label: &str, known: &[Key], at: Position) -> Vec<ManifestError> {
    let entries = match node.entries(label) {
        Ok(entries) => entries,
        Err(error) => return vec![error],
    };
    let checked = entries.iter();
    let mut errors: Vec<_> = checked
        .flat_map(|(name, value)| field(name, value, label, known))
        .collect();
    // A misspelt required key counts as present, so that it is reported only as unknown.
    let is_present = |key: &Key| {
        entries.iter().any(|(name, node)| {
            keys::nearest(&name.name, known) == Some(key.name) && !matches!(node.value, Value::Null)
        })
    };
    let missing = known.iter().filter(|key| key.required && !is_present(key));
    errors.extend(missing.map(|key| match label {
        "the manifest" => ManifestError::at(at, format!("{} are missing", key.name)),
        _ => ManifestError::at(at, format!("{label} has no {}", key.name)),
    }));
    errors
}

/// Checks one key of a mapping and its value.
pub(super) fn field(
    name: &node::Key,
    value: &Node,
    label: &str,
    known: &[Key],
) -> Vec<ManifestError> {
    match known.iter().find(|key| key.name == name.name) {
        None => vec![unknown(name, label, known)],
        // As in Convox, a key without a value counts as absent.
        Some(_) if matches!(value.value, Value::Null) => Vec::new(),
        Some(key) => entry(key, value, label),
    }
}

fn entry(key: &Key, node: &Node, label: &str) -> Vec<ManifestError> {
    let name = key.name;
    let error = match &key.kind {
        Kind::Anything => None,
        Kind::Text => values::text(node, name).err(),
        Kind::Flag => values::flag(node, name).err(),
        Kind::Integer(low, high) => values::integer(node, name, *low, *high).err(),
        Kind::Choice(words) => values::choice(node, name, words).err(),
        Kind::Command => values::run(node, name).err(),
        Kind::Entrypoint => values::entrypoint(node, name).err(),
        Kind::Port => values::port(node, name).err(),
        Kind::Ports => ports::list(node, name).err(),
        Kind::Path => {
            values::path(node, &format!("a {} path", health_check_name(name, label))).err()
        }
        Kind::Count => values::count(node, name).err(),
        Kind::Domains => values::domains(node, name).err(),
        Kind::Networks => values::networks(node, name).err(),
        Kind::Environment => values::environment(node, name).err(),
        Kind::Texts => values::texts(node, name).err(),
        Kind::Sizes => node.entries(name).err(),
        Kind::Labels => values::labels(node, name).err(),
        Kind::Section(known) => return section(node, &nested_label(name, label), known, node.at),
        Kind::ShortOrSection(_, known) if matches!(node.value, Value::Mapping(_)) => {
            return section(node, &nested_label(name, label), known, node.at);
        }
        Kind::ShortOrSection(short, _) => {
            let kind = **short;
            return entry(&Key { kind, ..*key }, node, label);
        }
        Kind::NamedSections(known) => return named_sections(node, name, known),
        Kind::SectionList(known) => {
            let Value::List(items) = &node.value else {
                return vec![node.must_be(name, "a list")];
            };
            let label = format!("an entry of {}", nested_label(name, label));
            let errors = |item: &Node| section(item, &label, known, item.at);
            return items.iter().flat_map(errors).collect();
        }
    };
    error.into_iter().collect()
}

/// Checks named entries, such as `service www` in `services`.
fn named_sections(node: &Node, plural: &str, known: &[Key]) -> Vec<ManifestError> {
    let entries = match node.entries(plural) {
        Ok([]) if plural == "services" => return vec![node.error("services has no entry")],
        Ok(entries) => entries,
        Err(error) => return vec![error],
    };
    entries
        .iter()
        // An empty entry uses all defaults.
        .filter(|(_, value)| !matches!(value.value, Value::Null))
        .flat_map(|(name, value)| section(value, &entry_label(plural, &name.name), known, name.at))
        .collect()
}

/// Returns the name of the health check that a path belongs to: `health` both for
/// `health: {path: /x}` and for the short form `health: /x`.
fn health_check_name<'a>(name: &'a str, label: &'a str) -> &'a str {
    match name {
        "path" => label.split(' ').next().unwrap_or(name),
        _ => name,
    }
}

/// Returns the name of an entry in errors, such as `service www`.
pub(super) fn entry_label(plural: &str, name: &str) -> String {
    format!("{} {name}", plural.strip_suffix('s').unwrap_or(plural))
}

/// Returns the name of a nested mapping in errors.
pub(super) fn nested_label(name: &str, label: &str) -> String {
    match label {
        "the manifest" => name.to_owned(),
        _ => format!("{name} of {label}"),
    }
}

pub(super) fn unknown(key: &node::Key, label: &str, known: &[Key]) -> ManifestError {
    let name = &key.name;
    let advice = match keys::nearest(name, known) {
        Some(nearest) => format!("did you mean {nearest}?"),
        // There are too many keys to list.
        None if known.len() > 12 => "docs/reference/manifest.md lists the known keys".to_owned(),
        None => {
            let names: Vec<_> = known.iter().map(|key| key.name).collect();
            format!("expected one of {}", names.join(", "))
        }
    };
    key.error(format!("unknown key {name:?} in {label}; {advice}"))
}
