//! Checks `keys::TOP`, the table of all manifest keys, and that the files in `docs/` that are
//! generated from it are up to date.

use std::{fs, path::Path};

use super::super::{keys, parse, reference, schema};
use fleet_model::manifest::Scheme;

/// Asserts that the content of a file equals `expected`. With `UPDATE_DOCS=1`, writes it first.
fn assert_file(path: &str, expected: &str) {
    let path = Path::new("../..").join(path);
    if std::env::var_os("UPDATE_DOCS").is_some() {
        fs::write(&path, expected).unwrap();
    }
    let found = fs::read_to_string(&path).unwrap_or_default();
    assert!(
        found == expected,
        "{} does not match the table of keys: run the test with UPDATE_DOCS=1",
        path.display()
    );
}

#[test]
fn docs_are_written_from_the_table() {
    let path = "../../docs/reference/manifest.md";
    let docs = fs::read_to_string(path).unwrap();
    let begin = docs.find("<!-- keys:").unwrap();
    let begin = begin + docs[begin..].find('\n').unwrap();
    let end = docs.find("<!-- end of keys -->").unwrap();
    let (before, after) = (&docs[..begin], &docs[end..]);
    assert_file(
        "docs/reference/manifest.md",
        &format!("{before}\n\n{}{after}", reference()),
    );
}

#[test]
fn the_schema_is_written_from_the_table() {
    let schema = serde_json::to_string_pretty(&schema()).unwrap();
    assert_file("docs/fleet.schema.json", &format!("{schema}\n"));
}

#[test]
fn the_example_of_every_key_is_accepted() {
    /// `begin` and `end` are the YAML that encloses the keys `known`. `others` is appended to it.
    fn each(known: &[keys::Key], begin: &str, end: &str, others: &str) {
        for key in known {
            // Add the other required keys. A duplicate key would be an error.
            // These refer to other keys; the tests of Compose files use them.
            if matches!(key.name, "dependsOn" | "fillVolumes") {
                continue;
            }
            let is_needed = |other: &keys::Key| {
                other.required || (key.name, other.name) == ("volumeSizes", "volumes")
            };
            let required = known
                .iter()
                .filter(|other| is_needed(other) && other.name != key.name)
                .map(|other| format!(", {}: {}", other.name, other.example));
            let required: String = required.collect();
            let text = format!(
                "{begin}{{{}: {}{required}}}{end}{others}",
                key.name, key.example
            );
            parse(&text).unwrap_or_else(|error| panic!("{text}\n{error}"));
            let (begin, end) = (
                format!("{begin}{{{}: ", key.name),
                format!("{required}}}{end}"),
            );
            match key.kind {
                keys::Kind::Section(known) | keys::Kind::ShortOrSection(_, known) => {
                    each(known, &begin, &end, others);
                }
                // The keys of an external autoscaling metric depend on each other; `external.rs`
                // tests them.
                keys::Kind::SectionList(_) if key.name == "external" => {}
                keys::Kind::SectionList(known) => {
                    each(known, &format!("{begin}["), &format!("]{end}"), others)
                }
                keys::Kind::NamedSections(known) => {
                    each(
                        known,
                        &format!("{begin}{{name: "),
                        &format!("}}{end}"),
                        others,
                    );
                }
                _ => {}
            }
        }
    }
    each(keys::TOP, "", "", "");
}

#[test]
fn keys_are_unique_and_have_a_description() {
    fn each(known: &[keys::Key]) {
        for (index, key) in known.iter().enumerate() {
            let duplicate = known[..index].iter().any(|other| other.name == key.name);
            assert!(!duplicate, "{} is listed twice", key.name);
            assert!(
                !key.description.is_empty() && !key.description.ends_with('.'),
                "{}",
                key.name
            );
            each(key.kind.keys());
        }
    }
    each(keys::TOP);
}

#[test]
fn the_table_lists_the_port_schemes_of_the_model() {
    let model = Scheme::ALL.map(|scheme| scheme.to_string());
    let scheme = keys::TOP
        .iter()
        .flat_map(|key| key.kind.keys())
        .filter(|key| key.name == "port")
        .flat_map(|key| key.kind.keys())
        .find(|key| key.name == "scheme")
        .unwrap();
    assert!(matches!(scheme.kind, keys::Kind::Choice(words) if words == model));
}
