//! `resources`, and the references of services to them.

use crate::{parse, report};

fn manifest(main: &str, references: &str) -> String {
    format!(
        "resources:\n  main: {main}\nservices:\n  web: {{command: run, resources: {references}}}\n"
    )
}

#[test]
fn a_version_keeps_its_spelling() {
    for version in ["14", "14.10", "8.0", "8.0.30", "16-alpine", "${VERSION}"] {
        let main = format!("\n    type: postgres\n    options:\n      version: {version}");
        let parsed = parse(&manifest(&main, "[main]")).unwrap();
        let main = parsed.resources.values().next().unwrap();
        assert_eq!(main.version.as_deref(), Some(version));
    }
}

#[test]
fn invalid_resources_are_refused() {
    let cases = [
        (
            "{type: postgress}",
            "[main]",
            "which is unknown; use one of postgres,",
        ),
        ("", "[main]", "resource main has no type"),
        (
            "{type: a b, image: x}",
            "[main]",
            "type \"a b\" may hold only",
        ),
        (
            "{type: redis, options: {storage: 1.5}}",
            "[main]",
            "options.storage must be a whole",
        ),
        (
            "{type: redis, options: {mem: 0}}",
            "[main]",
            "options.mem must be a whole",
        ),
        (
            "{type: x, image: x, options: {path: /a/..}}",
            "[main]",
            "must be an absolute",
        ),
        (
            "{type: redis}",
            "[mian]",
            "there is no resource \"mian\"; use one of: main",
        ),
        (
            "{type: redis}",
            "['main:A=B']",
            "\"A=B\" cannot be the variable",
        ),
        (
            "{type: redis}",
            "['main:PORT']",
            "\"PORT\" cannot be the variable",
        ),
    ];
    for (main, references, expected) in cases {
        let error = parse(&manifest(main, references)).unwrap_err().to_string();
        assert!(error.contains(expected), "{error}");
    }
}

#[test]
fn options_of_a_cloud_provider_cause_a_warning() {
    let text = manifest(
        "{type: postgres, options: {durable: true}}",
        "['main:DB_URL']",
    );
    let report = report("convox.yml", &text);
    assert_eq!(report.errors, []);
    assert!(
        report.warnings[0]
            .problem
            .starts_with("options.durable has no effect")
    );
}

#[test]
fn a_resource_provides_a_required_variable() {
    let text = manifest("{type: redis}", "[main]") + "environment: [MAIN_URL, OTHER]\n";
    assert_eq!(
        parse(&text).unwrap().missing_variables(&Default::default()),
        ["OTHER"]
    );
}
