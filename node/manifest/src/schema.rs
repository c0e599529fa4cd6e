//! Generates the JSON schema of the manifest from the table of keys, for completion and validation
//! in editors.
//!
//! It uses draft 7, which the YAML plug-ins of editors support. It covers keys, types and bounds.
//! Rules that involve several keys are checked only by the parser.

use fleet_model::manifest::MAX_PORTS;
use serde_json::{Value, json};

use super::keys::{Effect, Key, Kind, TOP};

/// Returns the content of `docs/fleet.schema.json`.
#[must_use]
pub fn schema() -> Value {
    let mut schema = mapping(TOP);
    schema["$schema"] = json!("http://json-schema.org/draft-07/schema#");
    schema["title"] = json!("fleet.yml");
    schema
}

fn mapping(keys: &[Key]) -> Value {
    let properties: serde_json::Map<_, _> = keys
        .iter()
        .map(|key| (key.name.to_owned(), property(key)))
        .collect();
    let required: Vec<_> = keys
        .iter()
        .filter(|key| key.required)
        .map(|key| key.name)
        .collect();
    let mut schema = json!({
        "type": "object",
        "properties": properties,
        "patternProperties": {"^(x-|<<$)": {}},
        "additionalProperties": false,
    });
    if !required.is_empty() {
        schema["required"] = json!(required);
    }
    schema
}

fn property(key: &Key) -> Value {
    let mut schema = value(&key.kind);
    if key.zero_is_default {
        schema = json!({"anyOf": [schema, {"const": 0}]});
    }
    let effect = match key.effect {
        Effect::Supported => "",
        Effect::Ignored => " (no effect yet)",
        Effect::Unsupported => " (not supported yet: loading the release fails)",
    };
    let description = format!("{}{effect}", key.description);
    // A null value counts as an absent key.
    if !key.required && !matches!(key.kind, Kind::Anything) {
        return json!({"description": description, "anyOf": [schema, {"type": "null"}]});
    }
    schema["description"] = json!(description);
    schema
}

fn value(kind: &Kind) -> Value {
    let text = || json!({"type": "string", "minLength": 1});
    let variable = || json!({"type": "string", "pattern": "\\$\\{"});
    let texts = || json!({"type": "array", "items": text()});
    match kind {
        Kind::Text | Kind::Path => text(),
        Kind::Flag => json!({"type": "boolean"}),
        Kind::Integer(low, high) => {
            json!({"anyOf": [{"type": "integer", "minimum": low, "maximum": high}, variable()]})
        }
        Kind::Choice(words) => json!({"enum": words}),
        Kind::Command => {
            json!({"anyOf": [text(), {"type": "array", "items": text(), "minItems": 1}]})
        }
        Kind::Entrypoint => json!({"anyOf": [text(), {"type": "array", "items": text()}]}),
        Kind::Port => json!({"anyOf": [
            {"type": "integer", "minimum": 1, "maximum": 65535},
            {"type": "string", "pattern": "^((https?|grpc|secure-grpc):)?[0-9]+$"},
            variable(),
        ]}),
        Kind::Ports => json!({"type": "array", "maxItems": MAX_PORTS, "items": {"anyOf": [
            {"type": "integer", "minimum": 1, "maximum": 65535},
            {"type": "string", "pattern": "^[0-9]+(/(tcp|udp|TCP|UDP))?$"},
            {"type": "object", "required": ["port"]},
        ]}}),
        Kind::Count => json!({"anyOf": [
            {"type": "integer", "minimum": 0, "maximum": 10000},
            {"type": "string", "pattern": "^[0-9]+(-[0-9]+)?$"},
            variable(),
        ]}),
        Kind::Domains | Kind::Networks => json!({"anyOf": [text(), texts()]}),
        Kind::Environment => json!({
            "type": "array",
            "items": {"type": ["string", "array"], "pattern": "^(\\*|[A-Za-z_][A-Za-z0-9_]*(=[\\s\\S]*)?)$"},
        }),
        Kind::Texts => texts(),
        Kind::Labels | Kind::Sizes => json!({"type": "object", "additionalProperties": text()}),
        Kind::Anything => json!({}),
        Kind::Section(keys) => mapping(keys),
        Kind::ShortOrSection(short, keys) => json!({"anyOf": [value(short), mapping(keys)]}),
        Kind::NamedSections(keys) => {
            json!({"type": "object", "additionalProperties": mapping(keys)})
        }
        Kind::SectionList(keys) => json!({"type": "array", "items": mapping(keys)}),
    }
}
