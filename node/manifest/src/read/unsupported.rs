//! Finds the keys of a service that request unsupported features.

use std::collections::BTreeSet;

use super::super::{
    fields::Fields,
    keys::{Effect, Key, Kind, SERVICE},
    node::{Node, Value},
};

/// Returns the paths of those keys, such as `scale.targets.custom`.
pub(super) fn keys(service: &Node) -> BTreeSet<String> {
    let mut found = BTreeSet::new();
    collect(service, SERVICE, "", &mut found);
    found
}

fn collect(node: &Node, known: &'static [Key], prefix: &str, found: &mut BTreeSet<String>) {
    let fields = Fields::of(node);
    for key in known {
        let Some(node) = fields.get(key.name) else {
            continue;
        };
        let name = format!("{prefix}{}", key.name);
        if key.effect == Effect::Unsupported {
            found.extend(is_enabled(node).then_some(name));
        } else if let Kind::Section(known) | Kind::ShortOrSection(_, known) = key.kind {
            collect(node, known, &format!("{name}."), found);
        }
    }
}

/// Whether a value enables a feature. `false`, 0 and empty values do not.
fn is_enabled(node: &Node) -> bool {
    match &node.value {
        Value::Null | Value::Boolean(false) | Value::Integer(0) => false,
        Value::Boolean(true) | Value::Integer(_) | Value::Float(_) => true,
        Value::Text(text) => !text.is_empty(),
        Value::List(items) => !items.is_empty(),
        Value::Mapping(entries) => !entries.is_empty(),
    }
}
