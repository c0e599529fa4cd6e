//! `fleet check`, and the name of the app in the manifest.

use fleet_client::Exit;
use fleet_proto::v1::ProgressOutcome;

use crate::fake::Fake;
use crate::repository::Repository;
use crate::run::{Outcome, fleet};
use crate::transcript::final_line;

async fn check(arguments: &str, files: &[(&str, &str)]) -> Outcome {
    let repository = Repository::new("one");
    repository.write(files);
    let command = fleet(&format!("check {arguments}"), &[]);
    command.directory(repository.path()).run().await
}

#[tokio::test]
async fn check_describes_a_valid_directory_without_a_cluster() {
    let manifest = "app: shop\nenvironment: [KEY]\nservices:\n  web: {privileged: true}\n  \
                    db: {image: 'postgres:${V}'}\n";
    let files = [
        ("fleet.yml", manifest),
        ("Dockerfile", "FROM a"),
        (".dockerignore", ".env"),
        (".env", "KEY=1"),
    ];
    let outcome = check("--files", &files).await;
    outcome.expect(Exit::Done, &["needs variables: V"]);
    let expected = ".dockerignore\nDockerfile\nfleet.yml\nManifest: fleet.yml\nApp: shop\n\
                    Service db: the image postgres:${V}\n\
                    Service web: an image built from Dockerfile\n\
                    Required variables: KEY\nUpload: 3 files";
    assert!(outcome.output.starts_with(expected), "{outcome:?}");
}

#[tokio::test]
async fn check_lists_all_problems_also_as_json() {
    let manifest = "services:\n  a: {command: x, helth: /}\n  b: {build: gone}\n  \
                    c: {image: 'A B'}\n  d: {command: x, liveness: {path: /}}\n";
    let expected = [
        "did you mean health",
        "gone is not in",
        "service c",
        "has no port",
    ];
    let files = [("fleet.yml", manifest)];
    check("", &files).await.expect(Exit::Usage, &expected);
    let outcome = check("-o json", &files).await;
    assert_eq!(outcome.exit, Exit::Usage);
    assert_eq!(outcome.json()["ok"], false);
    assert_eq!(outcome.json()["problems"].as_array().unwrap().len(), 4);
}

#[tokio::test]
async fn scripts_that_cannot_start_are_reported() {
    let files = |dockerfile| {
        [
            (
                "fleet.yml",
                "services: {web: {command: [sh, -c, 'sh b.sh && exec bin/a']}}",
            ),
            ("Dockerfile", dockerfile),
            ("bin/a", "#!/bin/sh\n"),
            ("b.sh", "#!/bin/sh\r\n"),
            ("c", "#!/bin/sh\r\n"),
            ("manage.py", "#!/usr/bin/python3\r\n"),
        ]
    };
    let outcome = check("", &files("ENTRYPOINT [\"/app/c\"]")).await;
    outcome.expect(Exit::Done, &["on Linux: b.sh, c;", "executable: bin/a, c;"]);
    let outcome = check("", &files("RUN dos2unix b.sh && chmod +x bin/*")).await;
    assert_eq!(outcome.errors, "");
}

#[tokio::test]
async fn the_manifest_selects_the_app_unless_a_flag_does() {
    let fake = Fake::default();
    fake.script.lock().unwrap().apps = vec!["shop".into(), "blog".into()];
    let address = fake.serve().await;
    let repository = Repository::new("one");
    repository.write(&[
        ("fleet.yml", "app: shop"),
        ("blog/fleet.yml", "app: blog"),
        ("new/fleet.yml", "app: new"),
    ]);
    let run = |words| fleet(words, &[&address]).directory(repository.path()).run();
    for (words, app) in [
        ("build", "shop"),
        ("build blog", "blog"),
        ("build -a other", "other"),
        ("release create one --no-wait", "shop"),
    ] {
        let stream = vec![final_line(ProgressOutcome::Ok, "")];
        fake.script.lock().unwrap().progress_streams = [stream].into();
        run(words).await.expect(Exit::Done, &[]);
        let request = fake.script.lock().unwrap().builds.pop().unwrap();
        assert_eq!(request.app, app, "{words}");
    }
    let outcome = run("build new").await;
    outcome.expect(Exit::NotFound, &["fleet apps create new"]);
    let outcome = run("apps create other").await;
    outcome.expect(Exit::Done, &["names the app shop"]);
}
