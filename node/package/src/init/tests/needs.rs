//! What an app needs is provided or named.

use super::{Files, init, plan_for};

const NODE: (&str, &str) = ("package.json", r#"{"scripts": {"start": "a"}}"#);
const PG: (&str, &str) = (
    "package.json",
    r#"{"scripts": {"start": "a"}, "dependencies": {"pg": "8"}}"#,
);
const URL: (&str, &str) = ("a.js", "`${process.env.DATABASE_URL}?a`");
const SQLITE: (&str, &str) = ("a.js", "new Database('./var/a.db')");
const APP: (&str, &str) = ("app.py", "");

/// The source, a text that the files or messages have, and one that they lack.
#[rustfmt::skip]
const CASES: &[(Files<'_>, &str, &str)] = &[
    (&[PG], "suggests a postgres", "\nresources:"),
    (&[PG, ("app.json", r#"{"addons": ["heroku-postgresql"]}"#)], "\nresources:", "suggests"),
    (&[("index.php", ""), ("composer.json", "{}"), ("composer.lock", r#"{"packages": [{"time": "2018"}]}"#)], "@composer-1", "php:8"),
    (&[("requirements.txt", ""), ("wsgi.py", ""), ("manage.py", "DJANGO_ 'a.settings'"), ("a/settings.py", "MIDDLEWARE config('DEBUG') backends.mysql")], "no driver", "set: DEBUG"),
    (&[("pom.xml", "spring.boot"), ("src/main/resources/application.properties", "spring.datasource.url=jdbc:mysql://db/a")], "type: mysql", "suggests"),
    (&[("package.json", r#"{"description": "a", "scripts": {"start": "a"}, "dependencies": {"mysql": "2"}}"#), URL], "type: mariadb", "suggests"),
    (&[("package.json", r#"{"scripts": {"start": "a"}, "dependencies": {"better-sqlite3": "11"}}"#)], "needs a volume", "volumes:"),
    (&[("package.json", r#"{"scripts": {"start": "a"}, "engines": {"node": "20.11.1"}}"#), ("yarn.lock", "")], "node:20.11.1\n", "node:20\n"),
    (&[("pyproject.toml", ""), ("uv.lock", ""), (".python-version", "3.11.2"), APP], "python:3.11.2", "python:3.12"),
    (&[PG, URL], "=postgres://{user}", "suggests"),
    (&[NODE, SQLITE], "ln -sf /data/db.sqlite3 var/a.db", "needs a volume"),
    (&[NODE, SQLITE, ("var/a.db", "")], "web:", "/data"),
    (&[NODE, SQLITE, ("b.js", "new Database('b.db')")], "web:", "/data"),
    (&[("Gemfile", ""), ("bin/rails", ""), ("config/database.yml", "adapter: sqlite3")], "=sqlite3:/data/", "# release"),
    (&[NODE, (".env.example", "JWT_EXPIRES=1d\nDEBUG=1")], "JWT_EXPIRES=1d", "DEBUG=1"),
    (&[("requirements.txt", "Flask==1.1.2\nJinja2==2.11"), APP], "'werkzeug<2.1'", "jinja2<"),
    (&[("requirements.txt", "Flask-SocketIO"), APP], "    scale: 1", "set scale"),
    (&[("requirements.txt", "Flask-SocketIO\nredis"), APP], "web:", "scale: 1"),
    (&[NODE, ("package-lock.json", r#"{"lockfileVersion": 1,"#)], "node:16", "node:22"),
    (&[NODE, ("config.yml", "db:\n  port: 5432\nhttp:\n  host: a\n  port: 81")], "port: 81", "read $PORT"),
    (&[NODE, ("config.yml", "app:\n  db:\n    port: 5432")], "read $PORT", "5432"),
    (&[NODE, ("docker/Dockerfile", "FROM a")], "FROM node", "manifest:"),
    (&[("package.json", r#"{"scripts": {"build": "a", "start": "yarn build && b"}}"#)], "exec b", "yarn build"),
    (&[("package.json", r#"{"scripts": {"build": "next build"}}"#), ("a.ts", "env.AA || 'a'; env.BB"), (".env.example", "AA=\nBB=")], "requires AA, BB", "ARG"),
    (&[("public/index.html", ""), ("src/main.go", "http.ListenAndServe(")], "src/main.go is a server", "golang"),
    (&[("package.json", r#"{"scripts": {"start": "a"}, "dependencies": {"next-auth": "4"}}"#)], "NEXTAUTH_SECRET will be", "set: NEXT"),
    (&[("Gemfile", ""), ("config.ru", ""), ("a.rb", "setup('sqlite://a.db')")], "needs a volume", "sends mail"),
    (&[("Gemfile", ""), ("config.ru", ""), ("app/a.rb", "a.deliver_now")], "sends mail", "needs a volume"),
];

#[test]
fn a_need_is_met_or_named() {
    for (files, present, absent) in CASES {
        let setup = plan_for(files).unwrap();
        let text = init(files) + &setup.findings.join("\n") + &setup.warnings.join("\n");
        assert!(
            text.contains(present) && !text.contains(absent),
            "{files:?}: {text}"
        );
    }
}

#[test]
fn the_form_of_a_file_does_not_change_the_result() {
    let forms: [fn(&str, &str) -> Vec<u8>; 4] = [
        |_, text| text.into(),
        |_, text| format!("\u{feff}{}", text.replace('\n', "\r\n")).into(),
        |_, text| {
            format!("\u{feff}{text}")
                .encode_utf16()
                .flat_map(u16::to_le_bytes)
                .collect()
        },
        |name, text| match serde_json::from_str::<serde_json::Value>(text) {
            Ok(json) => format!("{json:#}").replace("  ", "\t").into(),
            Err(_)
                if [".js", ".php", ".properties", ".xml"]
                    .iter()
                    .any(|it| name.ends_with(it)) =>
            {
                [text.as_bytes(), b"\n// caf\xe9"].concat()
            }
            Err(_) => text.into(),
        },
    ];
    for (files, ..) in CASES {
        let results = forms.map(|form| {
            let directory = tempfile::tempdir().unwrap();
            for (name, text) in *files {
                let path = directory.path().join(name);
                std::fs::create_dir_all(path.parent().unwrap()).unwrap();
                std::fs::write(path, form(name, text)).unwrap();
            }
            format!(
                "{:?}",
                crate::init::plan(directory.path(), &Default::default())
            )
        });
        assert!(results.iter().all(|it| *it == results[0]), "{results:#?}");
    }
}

#[test]
fn a_deploy_that_derives_a_database_says_so() {
    let directory = tempfile::tempdir().unwrap();
    for ((name, text), is_derived) in [(PG, false), (URL, true)] {
        std::fs::write(directory.path().join(name), text).unwrap();
        let setup = crate::init::generate::for_deploy(directory.path()).unwrap();
        assert_eq!(setup.warnings.concat().contains("disconnect"), is_derived);
    }
}
