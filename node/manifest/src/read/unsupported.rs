//! Finds the keys of a service that request unsupported features.

use std::collections::BTreeSet;

use fleet_model::manifest::Port;

use super::super::{
    fields::Fields,
    keys::{Effect, Key, Kind, TOP},
    node::{Node, Value},
    values,
};

/// Returns the paths of those keys, such as `scale.gpu`.
pub(super) fn keys(service: &Node, port: Option<&Port>) -> BTreeSet<String> {
    let mut found = BTreeSet::new();
    let services = TOP.iter().find(|key| key.name == "services");
    let known = services.map(|key| key.kind.keys()).unwrap_or_default();
    collect(service, known, "", &mut found);
    // Checks are supported only on the service's own port.
    let port_keys = [
        ("health", "port"),
        ("liveness", "port"),
        ("startupProbe", "port"),
        ("startupProbe", "tcpSocketPort"),
    ];
    for (section, name) in port_keys {
        let check_port = Fields::of(service).within(section).get(name);
        let check_port = check_port.and_then(|node| values::port(node, name).ok());
        if check_port.is_some_and(|check| port.is_none_or(|port| port.number != check.number)) {
            found.insert(format!("{section}.{name}"));
        }
    }
    found
}

fn collect(node: &Node, known: &'static [Key], within: &str, found: &mut BTreeSet<String>) {
    let fields = Fields::of(node);
    for key in known {
        let Some(node) = fields.get(key.name) else {
            continue;
        };
        let name = format!("{within}{}", key.name);
        if key.effect == Effect::Refused {
            found.extend(is_enabled(node).then_some(name));
        } else if let Kind::Section(known) | Kind::Or(_, known) = key.kind {
            collect(node, known, &format!("{name}."), found);
        }
    }
}

/// Whether a value enables a feature. `privileged: false` and `volumes: []` do not.
fn is_enabled(node: &Node) -> bool {
    match &node.value {
        Value::Null | Value::Boolean(false) | Value::Integer(0) => false,
        Value::Boolean(true) | Value::Integer(_) | Value::Float(_) => true,
        Value::Text(text) => !text.is_empty(),
        Value::List(items) => !items.is_empty(),
        Value::Mapping(entries) => !entries.is_empty(),
    }
}
