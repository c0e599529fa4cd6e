//! Validates and reads the lists `ports` and `agent.ports`.

use std::collections::BTreeSet;

use fleet_model::{
    manifest::MAX_PORTS,
    port::{PortError, TransportPort},
};

use super::{
    ManifestError,
    fields::Fields,
    node::{Node, Value},
};

/// Reads a list of `5000`, `5001/udp` or `{port: 5001, protocol: udp}`. `node` is the YAML value,
/// and `name` is its key, for error messages.
pub(super) fn list(node: &Node, name: &str) -> Result<BTreeSet<TransportPort>, ManifestError> {
    match &node.value {
        Value::List(items) if items.len() > MAX_PORTS => {
            Err(node.error(format!("{name} can have at most {MAX_PORTS} entries")))
        }
        Value::List(items) => items.iter().map(|item| entry(item, name)).collect(),
        _ => Err(node.must_be(name, "a list")),
    }
}

fn entry(node: &Node, name: &str) -> Result<TransportPort, ManifestError> {
    let fields = Fields::of(node);
    let invalid = |node: &Node, error: PortError| {
        node.error(format!(
            "an entry of {name} must have the form 5000 or 5001/udp, not {}: {error}",
            node.kind()
        ))
    };
    let number = fields.get("port").unwrap_or(node);
    let port = number
        .text_or_digits()
        .map_or(Err(PortError::Number), |text| text.parse());
    let mut port: TransportPort = port.map_err(|error| invalid(number, error))?;
    if let Some(node) = fields.get("protocol") {
        let protocol = fields.text("protocol").unwrap_or_default().parse();
        port.protocol = protocol.map_err(|error| invalid(node, error))?;
    }
    let mut keys = fields.entries().iter().map(|(key, _)| key);
    match keys.find(|key| !matches!(key.name.as_str(), "port" | "protocol")) {
        Some(key) => Err(key.error(format!(
            "unknown key {:?} in an entry of {name}; expected port or protocol",
            key.name
        ))),
        None => Ok(port),
    }
}
