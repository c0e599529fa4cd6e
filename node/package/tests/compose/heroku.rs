//! Apps with a `Procfile`, and what `fleet init` finds.

use fleet_package::{Options, init};

use crate::project::{Packed, commit, directory};

fn written(files: &[(&str, &str)]) -> String {
    let setup = init::plan(directory(files).path(), &init::Request::default());
    setup.map_or_else(
        |error| error.message,
        |it| it.files.into_iter().map(|it| it.1).collect(),
    )
}

#[test]
fn a_directory_or_commit_needs_no_manifest() {
    let app_json = r#"{"addons": [{"plan": "heroku-postgresql", "options": {"version": 16}}, "sendgrid"],
        "env": {"KEY": {"generator": "secret"}, "NEEDED": {}, "MAYBE": {"required": false}, "TEXT": "a: b"},
        "formation": {"mail_worker": {"quantity": 3}}}"#;
    let directory = directory(&[
        ("Procfile", "web: node a.js\nmail_worker: node b.js"),
        ("package.json", "{}"),
        ("app.json", app_json),
        ("docker-compose.yml", "services: {db: {image: postgres}}"),
    ]);
    for packed in [
        Packed::at(directory.path()),
        Packed::new(&commit(directory.path()), &Options::default()),
    ] {
        assert_eq!(packed.service("web").resources, ["database:DATABASE_URL"]);
        assert_eq!(packed.service("mail-worker").scale.unwrap().count, 3);
        assert_eq!(
            packed.manifest.missing_variables(&packed.variables),
            ["KEY", "NEEDED"]
        );
        assert!(packed.files.iter().any(|it| it == "Dockerfile"));
        assert!(
            packed.messages.contains("\"sendgrid\" is left out")
                && packed.messages.contains("docker-compose.yml is not used")
        );
    }
}

#[test]
fn init_finds_versions_resources_and_dockerfiles() {
    let node = (
        "package.json",
        r#"{"scripts": {"start": "a"}, "dependencies": {"pg": "8"}}"#,
    );
    let cases: [(&[(&str, &str)], &str); 7] = [
        (&[node, (".nvmrc", "v20.1.0\r\n")], "FROM node:20"),
        (
            &[
                ("Gemfile", "ruby '>= 2'"),
                ("config.ru", ""),
                ("Gemfile.lock", "RUBY VERSION\n   ruby 3.2.4p170\n"),
            ],
            "FROM ruby:3.2.4",
        ),
        (&[node], "# resources:\n#   database: {type: postgres}"),
        (
            &[("site/Dockerfile", "FROM a\nEXPOSE 9000")],
            "build: ./site\n    port: 9000",
        ),
        (
            &[node, ("ci/web/Dockerfile", "FROM a\nCOPY package.json .")],
            "{path: ., manifest: ci/web/Dockerfile}",
        ),
        (&[node, ("db/Dockerfile", "FROM postgres")], "FROM node:"),
        (
            &[("a/Dockerfile", ""), ("b/Dockerfile", "")],
            "have a Dockerfile: a, b",
        ),
    ];
    for (files, expected) in cases {
        assert!(written(files).contains(expected), "{}", written(files));
    }
}
