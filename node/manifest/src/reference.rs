//! Generates the key reference in `docs/reference/manifest.md` from the table of keys.

use std::fmt::Write as _;

use super::keys::{BALANCER, Effect, Key, Kind, RESOURCE, SERVICE, TIMER, TOP};

/// Every key with its type, default, example and meaning, as Markdown.
#[must_use]
pub fn reference() -> String {
    let mut text = String::new();
    section(&mut text, "Top-level keys", TOP);
    section(&mut text, "Keys of a service", SERVICE);
    section(&mut text, "Keys of a timer", TIMER);
    section(&mut text, "Keys of a resource", RESOURCE);
    section(&mut text, "Keys of a balancer", BALANCER);
    text
}

fn section(text: &mut String, title: &str, keys: &[Key]) {
    let _ = write!(
        text,
        "### {title}\n\n| Key | Value | Default | Example | Meaning |\n|---|---|---|---|---|\n"
    );
    rows(text, keys, "");
    text.push('\n');
}

fn rows(text: &mut String, keys: &[Key], prefix: &str) {
    for key in keys {
        let name = format!("{prefix}{}", key.name);
        let default = match (key.required, key.default) {
            (true, _) => "required".to_owned(),
            (false, "") => "–".to_owned(),
            (false, default) => code(default),
        };
        let effect = match key.effect {
            Effect::Supported => "",
            Effect::Ignored => "; *no effect yet*",
            Effect::Unsupported => "; *not supported yet: loading the release fails*",
        };
        let zero = match key.zero_is_default {
            true => ", or 0 for the default",
            false => "",
        };
        let _ = writeln!(
            text,
            "| `{name}` | {}{zero} | {default} | `{}` | {}{effect} |",
            value(&key.kind),
            key.example,
            key.description.replace('|', "\\|"),
        );
        match key.kind {
            Kind::Section(keys) | Kind::ShortOrSection(_, keys) => {
                rows(text, keys, &format!("{name}."))
            }
            Kind::SectionList(keys) => rows(text, keys, &format!("{name}[].")),
            _ => {}
        }
    }
}

/// Formats a default as code if it is a literal value.
fn code(default: &str) -> String {
    match default.contains([' ', '`', '[']) {
        true => default.to_owned(),
        false => format!("`{default}`"),
    }
}

fn value(kind: &Kind) -> String {
    match kind {
        Kind::Text => "a string".to_owned(),
        Kind::Flag => "`true` or `false`".to_owned(),
        Kind::Integer(low, high) => format!("{low} to {high}"),
        Kind::Choice(words) => words.join(", "),
        Kind::Command | Kind::Entrypoint => "a string, or a list of strings".to_owned(),
        Kind::Port => "1 to 65535, or `scheme:number`".to_owned(),
        Kind::Ports => "a list of `5000`, `5001/udp` or `{port: 5001, protocol: udp}`".to_owned(),
        Kind::Path => "a path".to_owned(),
        Kind::Count => "`2` or `1-5`, up to 10000".to_owned(),
        Kind::Domains => "host names".to_owned(),
        Kind::Networks => "addresses or networks".to_owned(),
        Kind::Environment => "a list of `NAME`, `NAME=default` or `\"*\"`".to_owned(),
        Kind::Texts => "a list of strings".to_owned(),
        Kind::Labels | Kind::Sizes => "a mapping of names to strings".to_owned(),
        Kind::Anything => "anything".to_owned(),
        Kind::Section(_) => "a mapping".to_owned(),
        Kind::ShortOrSection(short, _) => format!("{}, or a mapping", value(short)),
        Kind::NamedSections(_) => "a mapping of names to mappings".to_owned(),
        Kind::SectionList(_) => "a list of mappings".to_owned(),
    }
}
