//! Manifests with several errors.

use fleet_model::ids::ServiceName;

use super::super::report;

fn lines(text: &str) -> Vec<u64> {
    let mut lines: Vec<_> = report("fleet.yml", text)
        .errors
        .iter()
        .map(|e| e.at.line)
        .collect();
    lines.sort_unstable();
    lines
}

#[test]
fn every_error_is_reported_once_and_the_rest_is_read() {
    let text = "\
enviroment: [A]
services:
  web:
    comand: run
    port: none
    health: {pth: /, interval: soon}
    environment: [SECRET]
  worker:
    command: work
    build: {path: a, context: b}
    scale: {count: 9, max: 2}
timers:
  one: {command: x, schedul: '* * * * *', service: web}
  two: {command: x, schedule: never, service: mail}
  three: {command: x, schedule: '* * * * *', service: web}
";
    assert_eq!(lines(text), [1, 4, 5, 6, 6, 10, 11, 13, 14, 14]);
    let report = report("fleet.yml", text);
    let [web, worker] = ["web", "worker"].map(|name| ServiceName::parse(name).unwrap());
    // A key is dropped if an error keeps it out of the manifest. `comand` counts as `command`.
    assert!(report.is_key_dropped(&web, "command") && report.is_key_dropped(&worker, "build"));
    assert!(!report.is_key_dropped(&web, "build"));
    assert_eq!(
        report.manifest.missing_variables(&Default::default()),
        ["SECRET"]
    );
    assert_eq!(report.manifest.timers.len(), 1);
}

#[test]
fn one_mistake_causes_no_further_errors() {
    let timer = "timers: {a: {command: x, schedule: '* * * * *', service: web}}";
    for services in [
        "servces: {web: {}}",
        "services: [web]",
        "services: {web: 3}",
    ] {
        assert_eq!(lines(&format!("{services}\n{timer}")), [1], "{services}");
    }
}
