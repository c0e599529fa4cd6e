#![allow(clippy::unwrap_used)]

mod databases;
mod languages;
mod layouts;
mod needs;
mod warnings;

use std::fs;

use super::*;

type Files<'a> = &'a [(&'a str, &'a str)];

fn plan_for(files: Files<'_>) -> Result<Setup> {
    let dir = tempfile::tempdir().unwrap();
    for (name, text) in files {
        let path = dir.path().join(name);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, text).unwrap();
    }
    let request = Request {
        app: Some("shop".into()),
        ..Request::default()
    };
    plan(dir.path(), &request)
}

#[track_caller]
fn expect(files: Files<'_>, parts: &[&str]) {
    let text = init(files);
    assert!(
        parts.iter().all(|it| text.contains(it)),
        "{files:?}: {text}"
    );
}

/// Returns the files that `fleet init` would write as one text, or the error.
fn init(files: Files<'_>) -> String {
    match plan_for(files) {
        Ok(setup) => {
            for (name, text) in setup.files.iter().filter(|it| it.0 == "fleet.yml") {
                assert!(
                    fleet_manifest::report(name, text).errors.is_empty(),
                    "{text}"
                );
            }
            setup.files.into_iter().map(|(_, text)| text).collect()
        }
        Err(failure) => failure.message,
    }
}

#[test]
fn a_procfile_becomes_services_and_a_release_command() {
    let procfile = "\u{feff}# Processes\r\nweb: serve -p ${PORT} \"$A\"\r\n\r\n\
                    Mail_Worker:work: now\r\nrelease: migrate && seed\r\n";
    let expected = r#"# `man fleet.yml` lists all keys.
app: shop
services:
  web:
    build: .
    command: [sh, -c, "exec serve -p ${PORT} \"$A\""]
    port: 8080
    sticky: true # remove it if the frontends share their sessions
  mail-worker:
    build: .
    command: [sh, -c, "exec work: now"]
    scale: 1
release:
  service: web
  command: [sh, -c, "migrate && exec seed"]
"#;
    let files = [("Dockerfile", "FROM a"), ("Procfile", procfile)];
    assert_eq!(init(&files), expected);
}

#[test]
fn versions_ports_and_commands_are_detected() {
    let cases: [(&[(&str, &str)], &str); 11] = [
        (
            &[(
                "Dockerfile",
                "FROM a\nEXPOSE 1\nFROM b\r\nexpose 53/udp 90/tcp 91\r\n",
            )],
            "port: 90\n",
        ),
        (
            &[
                ("package.json", r#"{"engines": {"node": "^20.1"}}"#),
                ("app.js", ""),
            ],
            "node:20\n",
        ),
        (
            &[
                ("package.json", r#"{"engines": {"node": ">=8"}}"#),
                ("app.js", ""),
            ],
            "node:22\n",
        ),
        (
            &[("package.json", "{}"), ("yarn.lock", ""), ("app.js", "")],
            "yarn install",
        ),
        (
            &[("requirements.txt", "FastAPI==1"), ("main.py", "")],
            "uvicorn main:app",
        ),
        (
            &[
                ("requirements.txt", ""),
                ("site/wsgi.py", ""),
                ("package.json", "{}"),
            ],
            "gunicorn site.wsgi",
        ),
        (
            &[
                ("requirements.txt", ""),
                ("runtime.txt", "python-3.10.4"),
                ("app.py", ""),
            ],
            "python:3.10\n",
        ),
        (
            &[
                ("Gemfile", ""),
                ("config.ru", ""),
                (".ruby-version", "3.3.1\n"),
            ],
            "ruby:3.3.1\n",
        ),
        (
            &[("go.mod", "module a.test/shop/v2\r\n"), ("main.go", "")],
            "\"exec bin/shop\"",
        ),
        (
            &[("go.mod", "module shop"), ("cmd/api/main.go", "")],
            "\"exec bin/api\"",
        ),
        (
            &[("Cargo.toml", "[package]\nname = 'shop'")],
            "\"exec target/release/shop\"",
        ),
    ];
    for (files, expected) in cases {
        let text = init(files);
        assert!(text.contains(expected), "{files:?}: {text}");
    }
    // Nothing is written if a manifest exists.
    assert_eq!(init(&[("convox.yml", ""), ("Dockerfile", "")]), "");
}

#[test]
fn the_layouts_of_common_frameworks_are_recognised() {
    let scripts = |json: &str| format!(r#"{{"scripts": {{{json}}}}}"#);
    for (json, expected) in [
        (r#""start": "ng serve", "build": "ng build""#, "FROM nginx"),
        (
            r#""start": "vite-node a.ts", "build": "tsc""#,
            "exec vite-node",
        ),
        (
            r#""start": "nest start", "start:prod": "node dist/main""#,
            "exec node dist/main",
        ),
        (
            r#""build": "nuxt build""#,
            "exec node .output/server/index.mjs",
        ),
        (
            r#""start": "a", "build": "b", "heroku-postbuild": "c""#,
            "RUN npm run heroku-postbuild",
        ),
    ] {
        let text = init(&[("package.json", &scripts(json))]);
        assert!(text.contains(expected), "{json}: {text}");
    }
    let (package, pip) = (("package.json", "{}"), ("requirements.txt", "fastapi"));
    let python = |range| [("pyproject.toml", range), ("uv.lock", ""), ("app.py", "")];
    let bin = (
        "Cargo.toml",
        "[package]\nname = 'shop'\n[[bin]]\nname = 'migrate'",
    );
    let go = [
        ("go.mod", "module shop"),
        ("serve.go", "package main\r\n"),
        ("cmd/migrate/main.go", ""),
    ];
    let rails = [
        ("Gemfile", ""),
        ("bin/rails", ""),
        ("config/initializers/assets.rb", ""),
        package,
    ];
    let cases: &[(&[(&str, &str)], &str)] = &[
        (
            &[package, pip, ("Procfile", "web: A=1 node a.js")],
            "FROM node",
        ),
        (
            &[package, ("Procfile", "web: a\nconsole: b")],
            "b\"]\n    scale: 0",
        ),
        (&[package, ("index.html", ""), ("app.js", "")], "FROM nginx"),
        (&[pip, ("app/main.py", "")], "uvicorn app.main:app"),
        (
            &[pip, ("app.py", ""), ("wsgi.py", "app = create()")],
            "gunicorn wsgi:app",
        ),
        (
            &[("Pipfile", "python_version = \"3.11\""), ("app.py", "")],
            "python:3.11\n",
        ),
        (&python(""), "uv sync --frozen"),
        (&python("requires-python = '>=3.9,<4'"), "python:3.12\n"),
        (&python("requires-python = '>=3.9,<3.11'"), "python:3.9\n"),
        (&python("requires-python = '>=3.13'"), "python:3.13\n"),
        (&[bin, ("src/main.rs", "")], "release/shop"),
        (&[bin], "release/migrate"),
        (&go, "exec bin/shop"),
        (&rails, "npm install --legacy-peer-deps\nCOPY . .\n"),
    ];
    for (files, expected) in cases {
        let text = init(files);
        assert!(text.contains(expected), "{files:?}: {text}");
    }
}

#[test]
fn errors_describe_what_is_missing_or_invalid() {
    let docker = ("Dockerfile", "FROM a");
    let cases: [(&[(&str, &str)], &str); 8] = [
        (&[("notes.txt", "")], "has no Dockerfile, package.json"),
        (&[("main.go", "")], "there is no go.mod"),
        (&[("package.json", "{")], "package.json is invalid"),
        (&[("package.json", "{}")], "has no start script"),
        (
            &[("Cargo.toml", "[package]\nname = 'a; rm'")],
            "has no package",
        ),
        (&[docker, ("Procfile", "\nweb serve")], "line 2: no colon"),
        (&[docker, ("Procfile", "web: a\nWEB: b")], "defined twice"),
        (
            &[docker, ("Procfile", "a b: c")],
            "a name begins with a letter",
        ),
    ];
    for (files, expected) in cases {
        let text = init(files);
        assert!(text.contains(expected), "{files:?}: {text}");
    }
}

/// Returns the part of the generated files before the whole source is copied.
fn before_source(files: Files<'_>) -> String {
    let text = init(&[files, &[("Procfile", "web: a")]].concat());
    text.split_once("COPY . .").expect(&text).0.to_owned()
}

#[test]
fn dependencies_are_installed_before_the_source_is_copied() {
    let requirements = [
        (
            "requirements.txt",
            "# -e .\n-r deps/a.txt\n-e git+https://a.test/b#egg=b",
        ),
        ("deps/a.txt", "-c b.txt\n--requirement=a.txt"),
        ("deps/b.txt", "flask"),
    ];
    let cargo = "[package]\nname = 'a'\n[lib]\n[[bench]]\nname = 'b'";
    let cases: &[(Files<'_>, &str)] = &[
        (
            &requirements,
            "COPY deps/a.txt ./deps/\nCOPY deps/b.txt ./deps/\nRUN pip",
        ),
        (
            &[("Pipfile", ""), ("Pipfile.lock", "")],
            "COPY Pipfile Pipfile.lock* ./\nRUN pip",
        ),
        (
            &[("pyproject.toml", ""), ("uv.lock", "")],
            "--no-install-project",
        ),
        (
            &[("pyproject.toml", ""), ("poetry.lock", "")],
            "poetry export",
        ),
        (
            &[
                ("package.json", "{}"),
                ("package-lock.json", ""),
                (".npmrc", ""),
            ],
            "COPY package.json package-lock.json* .npmrc* ./\nRUN npm ci",
        ),
        (
            &[
                (
                    "Gemfile",
                    "ruby file: '.ruby-version'\ngem 'a', require: false",
                ),
                (".ruby-version", "3"),
            ],
            "COPY Gemfile .ruby-version* ./\nRUN bundle install",
        ),
        (
            &[("go.mod", "replace a => b.test/c v1")],
            "RUN go mod download",
        ),
        (
            &[("Cargo.toml", cargo)],
            "for f in benches/b.rs src/lib.rs src/main.rs;",
        ),
    ];
    for (files, expected) in cases {
        let text = before_source(files);
        assert!(text.contains(expected), "{files:?}: {text}");
    }
}

#[test]
fn an_installation_that_reads_the_source_runs_after_the_copy() {
    let cases: &[Files<'_>] = &[
        &[("requirements.txt", "-e .")],
        &[("requirements.txt", ".[web]")],
        &[("requirements.txt", "wheels/a.whl")],
        &[("requirements.txt", "-r a.txt"), ("a.txt", "-e lib/b")],
        &[("requirements.txt", "-r ../a.txt")],
        &[("Pipfile", "a = {path = '.'}")],
        &[("pyproject.toml", "[tool.uv.workspace]"), ("uv.lock", "")],
        &[("pyproject.toml", "dynamic = ['dependencies']")],
        &[("package.json", r#"{"workspaces": ["a"]}"#)],
        &[("package.json", r#"{"scripts": {"postinstall": "a"}}"#)],
        &[("package.json", r#"{"dependencies": {"a": "file:a"}}"#)],
        &[("package.json", "{}"), ("prisma/schema.prisma", "")],
        &[("package.json", "{}"), (".dockerignore", ".env")],
        &[("Gemfile", "gemspec")],
        &[("Gemfile", "gem 'a', path: 'a'")],
        &[("go.mod", "replace a => ./a")],
        &[("Cargo.toml", "[package]\nname = 'a'\n[workspace]")],
        &[(
            "Cargo.toml",
            "[package]\nname = 'a'\n[dependencies]\nb.path = 'b'",
        )],
    ];
    for files in cases {
        let text = before_source(files);
        assert!(!text.contains("RUN"), "{files:?}: {text}");
    }
}

#[test]
fn rails_gets_its_health_check() {
    let route = "get \"up\" => \"rails/health#show\", as: :rails_health_check";
    for (prefix, expected) in [("  ", true), ("  # ", false)] {
        let routes = format!("{prefix}{route}");
        let text = init(&[("Dockerfile", "FROM a"), ("config/routes.rb", &routes)]);
        assert_eq!(text.contains("    health: /up\n"), expected, "{text}");
    }
}

#[test]
fn only_an_entrypoint_that_would_not_run_the_procfile_is_removed() {
    for (lines, is_removed) in [
        (r#"ENTRYPOINT ["/server"]"#, true),
        (r#"ENTRYPOINT ["tini", "--", "node", "a.js"]"#, true),
        (r#"ENTRYPOINT ["/app/entrypoint.sh"]"#, true),
        ("ENTRYPOINT /app/bin/wrap", true),
        ("ENTRYPOINT [\"/server\"]\nFROM base", true),
        ("ENTRYPOINT [\"/server\"]\nFROM other", false),
        (r#"ENTRYPOINT ["/usr/bin/tini", "-g", "--"]"#, false),
        (r#"ENTRYPOINT ["dumb-init", "/app/bin/wrap"]"#, false),
        (
            "COPY bin/wrap /start\nENTRYPOINT [\"sh\", \"/start\"]",
            false,
        ),
        (r#"ENTRYPOINT ["bundle", "exec"]"#, false),
        (r#"ENTRYPOINT ["docker-entrypoint.sh"]"#, false),
        ("ENTRYPOINT []", false),
    ] {
        let text = init(&[
            ("Dockerfile", &format!("FROM a AS base\n{lines}")),
            ("Procfile", "web: a\nworker: b"),
            ("bin/wrap", "#!/bin/sh\nprepare\nexec \"${@}\"\n"),
            ("entrypoint.sh", "#!/bin/sh\nexec gunicorn \"$@\"\n"),
        ]);
        let count = text.matches("    entrypoint: []\n").count();
        assert_eq!(count, if is_removed { 2 } else { 0 }, "{lines}");
    }
}
