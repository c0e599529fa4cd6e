#![allow(clippy::unwrap_used)]

use std::fs;

use super::*;

/// Returns the files that `fleet init` would write as one text, or the error.
fn init(files: &[(&str, &str)]) -> String {
    let dir = tempfile::tempdir().unwrap();
    for (name, text) in files {
        let path = dir.path().join(name);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, text).unwrap();
    }
    match plan(dir.path(), None) {
        Ok(setup) => setup.files.into_iter().map(|(_, text)| text).collect(),
        Err(failure) => failure.message,
    }
}

#[test]
fn a_procfile_becomes_services_and_a_release_command() {
    let procfile = "\u{feff}# Processes\r\nweb: serve -p ${PORT} \"$A\"\r\n\r\n\
                    Mail_Worker:work: now\r\nrelease: migrate && seed\r\n";
    let expected = r#"# `man fleet.yml` lists all keys.
services:
  web:
    build: .
    command: [sh, -c, "exec serve -p ${PORT-} \"$A\""]
    port: 8080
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
            "node:20-slim",
        ),
        (
            &[
                ("package.json", r#"{"engines": {"node": ">=8"}}"#),
                ("app.js", ""),
            ],
            "node:22-slim",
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
        (&rails, "RUN npm install\nRUN SECRET_KEY_BASE"),
    ];
    for (files, expected) in cases {
        let text = init(files);
        assert!(text.contains(expected), "{files:?}: {text}");
    }
}

#[test]
fn errors_describe_what_is_missing_or_invalid() {
    let docker = ("Dockerfile", "FROM a");
    let cases: [(&[(&str, &str)], &str); 7] = [
        (&[("notes.txt", "")], "has no Dockerfile, package.json"),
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
