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

#[test]
fn each_value_of_app_json_is_mapped_or_reported() {
    let app_json = r#"{"formation": {"web": {"quantity": "3", "size": "a"}, "job": {"quantity": -1}, "gone": {}},
        "env": {"A": {"required": "false", "value": []}, "B": {"generator": "uuid"}},
        "addons": [{"plan": "heroku-redis", "as": [], "options": "a"}, {}],
        "buildpacks": ["heroku/nodejs", {"url": "heroku/python"}],
        "scripts": {"postdeploy": [], "dokku": {"predeploy": "migrate"}}}"#;
    let packed = Packed::of(&[
        ("Procfile", "web: a\njob: b"),
        ("package.json", "{}"),
        ("app.json", app_json),
    ]);
    assert_eq!(packed.service("web").scale.unwrap().count, 3);
    assert_eq!(packed.manifest.missing_variables(&packed.variables), ["B"]);
    let paths = "formation.web.size formation.job.quantity formation.gone env.A.value env.B.generator addons[0].as \
        addons[0].options addons[1] heroku/python scripts.postdeploy scripts.dokku.predeploy";
    for path in paths.split(' ') {
        assert!(
            packed.messages.contains(&format!(" {path} is ")),
            "{path}: {}",
            packed.messages
        );
    }
    assert!(!packed.messages.contains("nodejs"));
}

#[test]
fn init_and_a_deploy_name_the_same_unused_files() {
    let code = ("package.json", r#"{"scripts": {"start": "a"}}"#);
    let database = ("compose.yml", "services: {db: {image: postgres}}");
    let image = (
        "compose.yml",
        "services: {web: {image: a, ports: ['80:80']}}",
    );
    let own = ("fleet.yml", "services: {web: {image: a}}");
    for (files, note) in [
        ([code, database], "compose.yml is not used"),
        ([code, image], "package.json is not used"),
        ([own, image], "not used: compose.yml"),
        ([own, ("Procfile", "web: a")], "Procfile is not used"),
        (
            [image, ("compose.prod.yml", "")],
            "not used: compose.prod.yml",
        ),
    ] {
        let setup = init::plan(directory(&files).path(), &init::Request::default()).unwrap();
        assert!(setup.findings.concat().contains(note), "{setup:?}");
        assert!(Packed::of(&files).messages.contains(note), "{note}");
    }
    assert!(written(&[code, database]).contains("FROM node"));
}

#[test]
fn the_public_service_is_written_into_an_existing_overlay() {
    let changed = |overlay, public: &str| {
        let compose = (
            "compose.yml",
            "services: {web: {image: a, ports: ['80:80']}}",
        );
        let request = init::Request {
            public: vec![public.into()],
            ..Default::default()
        };
        let directory = directory(&[compose, ("compose.fleet.yaml", overlay)]);
        init::plan(directory.path(), &request)
            .unwrap()
            .changed
            .map(|it| it.1)
    };
    for (before, after) in [
        ("# Mine\r\n", "# Mine\r\nx-fleet:\r\n  public: [web]\r\n"),
        (
            "x-fleet:\n generate: [A]",
            "x-fleet:\n public: [web]\n generate: [A]\n",
        ),
        (
            "x-fleet:\n  public:\n  - a\n  generate: [A]\n",
            "x-fleet:\n  public: [web]\n  generate: [A]\n",
        ),
    ] {
        assert_eq!(changed(before, "web").unwrap(), after);
        assert_eq!(changed(before, "unknown"), None);
    }
}

#[test]
fn what_the_dockerfile_cannot_solve_gets_a_warning() {
    let package = ("package.json", r#"{"scripts": {"build": "next build"}}"#);
    let messages = |file| Packed::of(&[("Procfile", "web: node a"), package, file]).messages;
    for (path, bad, good, warning) in [
        (
            "a.py",
            "sqlite:///a.db",
            "sqlite:///:memory:",
            "SQLite file",
        ),
        (
            "a.csproj",
            r#"Include="A.win-x64""#,
            r#"Include="A.win-x64" A.linux-x64"#,
            "only for Windows",
        ),
        (
            "a.exs",
            r#"url: [host: "example.com"]"#,
            "url: [host: host]",
            "WebSockets",
        ),
        (
            "a.ts",
            "process.env.SHOP",
            "process.env.NEXT_PUBLIC_SHOP",
            "does not get",
        ),
    ] {
        assert!(messages((path, bad)).contains(warning), "{bad}");
        assert!(!messages((path, good)).contains(warning), "{good}");
    }
}
