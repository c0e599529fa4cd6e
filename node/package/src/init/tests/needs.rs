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
    (&[PG], "client for a SQL server", "\nresources:"),
    (&[PG, ("app.json", r#"{"addons": ["heroku-postgresql"]}"#)], "\nresources:", "client for"),
    (&[NODE, ("README.md", "php artisan migrate:fresh --seed")], "web:", "fresh"),
    (&[("index.php", ""), ("composer.json", "{}"), ("composer.lock", r#"{"packages": [{"time": "2018"}]}"#)], "@composer-1", "php:8"),
    (&[("requirements.txt", ""), ("wsgi.py", ""), ("manage.py", "DJANGO_ 'a.settings'"), ("a/settings.py", "MIDDLEWARE config('DEBUG') backends.mysql")], "no driver", "set: DEBUG"),
    (&[("pom.xml", "spring.boot"), ("src/main/resources/application.properties", "spring.datasource.url=jdbc:mysql://db/a")], "type: mysql", "client for"),
    (&[PG, URL], "=postgres://{user}", "client for"),
    (&[PG, URL, ("migrate.js", "db.sync()")], "starts empty", "client for"),
    (&[PG, URL, ("db.js", "db.sync()")], "\nresources:", "starts empty"),
    (&[NODE, SQLITE], "ln -sf /data/db.sqlite3 var/a.db", "is lost"),
    (&[NODE, SQLITE, ("var/a.db", "")], "web:", "/data"),
    (&[NODE, SQLITE, ("b.js", "new Database('b.db')")], "web:", "/data"),
    (&[("Gemfile", ""), ("bin/rails", ""), ("config/database.yml", "adapter: sqlite3")], "=sqlite3:/data/", "# release"),
    (&[NODE, (".env.example", "JWT_EXPIRES=1d\nDEBUG=1")], "JWT_EXPIRES=1d", "DEBUG=1"),
    (&[NODE, (".env.example", "AA=\nJWT_SECRET=a"), ("a.js", "env.BB")], "set: AA, BB", "BB, JWT"),
    (&[("requirements.txt", ""), ("app.py", "class A(BaseSettings):\n    api_key: str\n")], "set: API_KEY", "generate:"),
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
    (&[("pom.xml", "spring.boot h2database"), ("src/main/resources/application.properties", "#url=jdbc:mysql://db/a")], "data in memory", "\nresources:"),
    (&[("Gemfile", ""), ("config.ru", ""), ("Gemfile.lock", "    json (1.8.3)\n    rack (1.6.4)")], "update json", "ruby:3"),
    (&[("Gemfile", ""), ("config.ru", ""), ("a.rb", "setup('sqlite://a.db')")], "is lost", "sends mail"),
    (&[("Gemfile", ""), ("config.ru", ""), ("app/a.rb", "a.deliver_now")], "sends mail", "is lost"),
    (&[("mix.exs", "{:phoenix, "), ("mix.lock", ":phoenix_pubsub, \"1.1.1\"")], "OTP 23", "sends mail"),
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
fn a_deploy_that_derives_a_database_says_so() {
    let directory = tempfile::tempdir().unwrap();
    for ((name, text), is_derived) in [(PG, false), (URL, true)] {
        std::fs::write(directory.path().join(name), text).unwrap();
        let setup = crate::init::generate::for_deploy(directory.path()).unwrap();
        assert_eq!(setup.warnings.concat().contains("disconnect"), is_derived);
    }
}
